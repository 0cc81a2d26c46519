//! Escapes the characters with which untrusted text could control a terminal or forge a log line. The notation is
//! JSON's, so escaping a JSON document does not change its meaning.

use std::fmt::Write as _;

/// Control characters, Unicode line separators, and overrides of the writing direction.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes all control characters, so that the text takes a single line.
pub fn line(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            c if c == '\t' || !is_control(c) => escaped.push(c),
            c => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(c));
            }
        }
    }
    escaped
}

/// Escapes control characters, except line breaks.
pub fn lines(text: &str) -> String {
    text.replace("\r\n", "\n").split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// The text as the value of a Prometheus label.
pub fn label(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_change() {
        assert_eq!(line("é\t\u{1b}[2J\u{9b}\u{2028}\r\n"), "é\t\\u001b[2J\\u009b\\u2028\\r\\n");
        assert_eq!(lines("a\r\nb\rc\n"), "a\nb\\rc\n");
    }
}
