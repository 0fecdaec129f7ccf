//! Makes outside text safe to print.

use std::fmt::Write;

/// Escapes every character that could break a line, control a terminal, or reorder or hide text.
///
/// The escapes are JSON's, such as `\n` and `\u001b`, so a line of JSON keeps its meaning. Escaping twice changes
/// nothing.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c if is_unsafe(c) => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(c));
            }
            c => escaped.push(c),
        }
    }
    escaped
}

/// Control characters, line and paragraph separators, bidirectional formatting and zero-width spaces.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn controls_and_bidi_marks_are_escaped_once() {
        let escaped = escape("a\n\r\t\x1b[2J\x7f\u{9b}\u{202e}\u{2066}\u{2028} größe עברית \\n");
        assert_eq!(escaped, r"a\n\r\t\u001b[2J\u007f\u009b\u202e\u2066\u2028 größe עברית \n");
        assert_eq!(escape(&escaped), escaped);
    }
}
