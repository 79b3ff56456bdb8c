//! Finds credentials in free text by their form. This catches what users and hooks put where no credential belongs.

use super::redaction::REDACTED;

/// The starts of API tokens, join tokens, JSON Web Tokens, and PEM in base64 as a kubeconfig has it.
const TOKEN_PREFIXES: [&str; 4] = ["gwt_", "gwj1_", "eyJ", "LS0tLS1CRUdJTi"];

/// HTTP authentication schemes, which precede a credential.
const SCHEMES: [&str; 2] = ["Bearer ", "Basic "];

/// A shorter word is a placeholder or a coincidence.
const MIN_TOKEN_LENGTH: usize = 16;

const PEM_BEGIN: &str = "-----BEGIN ";
const PEM_END: &str = "-----END ";
const PEM_KEY_LABEL: &str = "PRIVATE KEY-----";

/// The text without tokens, private keys and the user information of URLs. JSON stays valid.
pub(super) fn redact(text: &str) -> String {
    let mut text = replace(text, PEM_BEGIN, private_key_length, "");
    for prefix in TOKEN_PREFIXES {
        let length = |rest: &str| Some(token_length(rest)).filter(|length| *length >= MIN_TOKEN_LENGTH);
        text = replace(&text, prefix, length, "");
    }
    for scheme in SCHEMES {
        let length = |rest: &str| Some(token_length(rest)).filter(|length| *length > 0);
        text = replace(&text, scheme, length, scheme);
    }
    replace(&text, "://", user_information_length, "://")
}

/// Replaces each `marker`, and the `length` bytes after it if there is a length, with `kept` and [`REDACTED`].
fn replace(text: &str, marker: &str, length: impl Fn(&str) -> Option<usize>, kept: &str) -> String {
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once(marker) {
        let length = length(after);
        clean.push_str(before);
        match length {
            Some(_) => clean.extend([kept, REDACTED]),
            None => clean.push_str(marker),
        }
        rest = &after[length.unwrap_or(0)..];
    }
    clean + rest
}

fn token_length(text: &str) -> usize {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.~+/=".contains(byte);
    text.bytes().take_while(is_part).count()
}

/// Up to the end line, or else as far as the text could be a truncated key.
fn private_key_length(text: &str) -> Option<usize> {
    let label = text.bytes().take_while(|byte| *byte != b'-').take(40).count();
    let label_end = label + "-----".len();
    text.get(..label_end).filter(|line| line.ends_with(PEM_KEY_LABEL))?;
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-:,\\ \r\n".contains(byte);
    let block = &text[..text.bytes().take_while(is_part).count()];
    let end = block
        .find(PEM_END)
        .and_then(|end| Some(end + block[end..].find(PEM_KEY_LABEL)?));
    Some(end.map_or(block.trim_end_matches('\\').len(), |end| end + PEM_KEY_LABEL.len()))
}

fn user_information_length(text: &str) -> Option<usize> {
    let is_end = |character: char| character.is_whitespace() || "/?#\"\\".contains(character);
    text.split(is_end).next()?.rfind('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_replaced() {
        let key = |newline: &str| {
            [
                "-----BEGIN EC PRIVATE KEY-----",
                "MHcC+/==",
                "-----END EC PRIVATE KEY-----",
            ]
            .join(newline)
        };
        for (text, expected) in [
            ("a gwt_0123abcd_0123456789abcdef b", "a [redacted] b"),
            ("\"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.c2ln\"", "\"[redacted]\""),
            (
                "curl -H 'Authorization: Bearer abc'",
                "curl -H 'Authorization: Bearer [redacted]'",
            ),
            ("https://me:p@ss@host/a@b", "https://[redacted]@host/a@b"),
            (format!("a {} b", key("\n")).as_str(), "a [redacted] b"),
            (format!("\"{}\"", key("\\n")).as_str(), "\"[redacted]\""),
            ("\"-----BEGIN PRIVATE KEY-----\\nMHcC\\\"é\"", "\"[redacted]\\\"é\""),
        ] {
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn other_text_is_kept() {
        let text = "gwt_<id>_<secret> https://host/ é -----BEGIN CERTIFICATE-----\nMIIB\n -----BEGIN é";
        assert_eq!(redact(text), text);
    }
}
