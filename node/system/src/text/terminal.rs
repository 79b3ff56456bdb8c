//! Makes text from users safe to print: control characters are shown, not interpreted.
//!
//! The escape is `\uXXXX`, which is also valid inside a JSON string, so JSON output keeps its meaning.

use std::borrow::Cow;

/// Escapes the control characters of multi-line text, except line feeds and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Escapes all control characters, so that a value stays on one line.
pub fn field(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// C0, DEL, C1, the Unicode line separators, and the marks that reorder bidirectional text.
fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_escaped(c) {
            escaped += &format!("\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_preserves_json_meaning() {
        let text = "a\u{1b}[2J\r\n\u{9b}\u{202e}é";
        assert_eq!(field(text), r"a\u001b[2J\u000d\u000a\u009b\u202eé");
        assert_eq!(lines(text), "a\\u001b[2J\\u000d\n\\u009b\\u202eé");
        let json = serde_json::Value::from(text).to_string();
        assert_eq!(serde_json::from_str::<String>(&lines(&json)).expect("JSON"), text);
    }
}
