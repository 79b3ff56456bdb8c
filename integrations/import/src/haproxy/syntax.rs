//! Splits a line into words, with the quoting, escapes and environment variables of HAProxy's configuration manual, section 2.

/// A longer word is an error. Variables that are defined by other variables could otherwise grow without bound.
const MAX_WORD_BYTES: usize = 64 << 10;

type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The words before any comment, without empty ones.
pub(crate) fn words(line: &str, variables: Variables<'_>) -> Result<Vec<String>, String> {
    let mut words: Vec<Vec<u8>> = Vec::new();
    let mut word: Vec<u8> = Vec::new();
    let mut quote: Option<char> = None;
    let mut rest = line;
    while let Some(character) = rest.chars().next() {
        let (text, after) = rest.split_at(character.len_utf8());
        rest = after;
        match (character, quote) {
            ('#', None) => break,
            (' ' | '\t' | '\r', None) => words.push(std::mem::take(&mut word)),
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) if character == open => quote = None,
            ('\\', None | Some('"')) => word.push(escape(&mut rest)),
            ('$', Some('"')) => word.extend(expand(&mut rest, variables)?.bytes()),
            _ => word.extend(text.bytes()),
        }
        if word.len() > MAX_WORD_BYTES {
            return Err(format!("a word is longer than {MAX_WORD_BYTES} bytes"));
        }
    }
    if let Some(open) = quote {
        return Err(format!("the quote {open} is not closed"));
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    Ok(words
        .iter()
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect())
}

/// HAProxy expands the variables in an address also without quotes.
pub(crate) fn expand_address(words: &mut [String], variables: Variables<'_>) -> Result<(), String> {
    let position = match words.first().map(String::as_str) {
        Some("bind") => 1,
        Some("server" | "nameserver") => 2,
        Some("server-template") => 3,
        _ => return Ok(()),
    };
    let Some(word) = words.get_mut(position) else {
        return Ok(());
    };
    let (mut expanded, mut rest) = (String::new(), word.as_str());
    while let Some((before, after)) = rest.split_once('$') {
        rest = after;
        expanded.extend([before, &expand(&mut rest, variables)?]);
        if expanded.len() > MAX_WORD_BYTES {
            return Err(format!("a word is longer than {MAX_WORD_BYTES} bytes"));
        }
    }
    *word = expanded + rest;
    Ok(())
}

/// Consumes what follows a backslash. Before any other character, the backslash stands for itself.
fn escape(rest: &mut &str) -> u8 {
    let text: &str = rest;
    let (byte, length) = match text.bytes().next() {
        Some(b'n') => (b'\n', 1),
        Some(b'r') => (b'\r', 1),
        Some(b't') => (b'\t', 1),
        Some(byte @ (b' ' | b'\t' | b'#' | b'\\' | b'\'' | b'"' | b'$')) => (byte, 1),
        Some(b'x') => {
            let byte = text.get(1..3).and_then(|digits| u8::from_str_radix(digits, 16).ok());
            byte.map_or((b'\\', 0), |byte| (byte, 3))
        }
        _ => (b'\\', 0),
    };
    *rest = &rest[length..];
    byte
}

/// Consumes `NAME`, `{NAME}` or `{NAME-default}` after a dollar sign.
fn expand(rest: &mut &str, variables: Variables<'_>) -> Result<String, String> {
    let text = *rest;
    let (reference, after) = match text.strip_prefix('{') {
        Some(inner) => inner.split_once('}').ok_or("${ is not closed")?,
        None => {
            let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            text.split_at(end.unwrap_or(text.len()))
        }
    };
    *rest = after;
    let (name, default) = match reference.split_once('-') {
        Some((name, default)) => (name, Some(default.to_owned())),
        None => (reference, None),
    };
    if name.is_empty() {
        return Ok("$".to_owned());
    }
    let value = variables(name).or(default);
    value.ok_or_else(|| format!("the environment variable {name} is not set; set it as it is for HAProxy"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Result<Vec<String>, String> {
        words(line, &|name| (name == "PORT").then(|| "80".to_owned()))
    }

    #[test]
    fn quotes_escapes_and_variables_form_words() {
        let cases: [(&str, &[&str]); 6] = [
            ("\ta  b\t#c", &["a", "b"]),
            ("a#b", &["a"]),
            (
                r"info\ replication\r\n \# \x41 \d",
                &["info replication\r\n", "#", "A", r"\d"],
            ),
            (r#""a #b"'\n $PORT'"#, &[r"a #b\n $PORT"]),
            (
                r#"":$PORT" "${PORT}1" "${HOST-db}" $PORT"#,
                &[":80", "801", "db", "$PORT"],
            ),
            (r"\xé\", &[r"\xé\"]),
        ];
        for (line, expected) in cases {
            assert_eq!(split(line).expect(line), expected, "{line}");
        }
        for line in ["'a", r#""$HOST""#, r#""${PORT""#] {
            assert!(split(line).is_err(), "{line}");
        }
    }
}
