//! Escapes untrusted text before it is printed.
//!
//! Clients choose the names of their locks, their labels and their metadata. Printed as they are,
//! these could send commands to an operator's terminal, forge a row of a table, or look like
//! another name.

/// Replaces control characters and invisible characters with escape sequences. An empty text
/// becomes `-`, so that it still fills a cell of a table.
pub fn escape(text: &str) -> String {
    if text.is_empty() {
        return "-".to_owned();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    // Without quotes, a leading or trailing space would be invisible.
    if text.starts_with(' ') || text.ends_with(' ') { format!("\"{escaped}\"") } else { escaped }
}

/// Whether `c` is a control character, or an invisible or bidirectional one that could disguise a
/// name.
pub(crate) fn needs_escape(c: char) -> bool {
    c.is_control()
        || (c.is_whitespace() && c != ' ')
        || matches!(c,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}'
            | '\u{feff}' | '\u{ad}' | '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{180e}' | '\u{3164}'
            | '\u{ffa0}' | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_does_not_look_like_another() {
        assert_eq!(escape("payments/42 "), "\"payments/42 \"");
        assert_eq!(escape("pay\u{ad}ments\u{a0}4 2"), "pay\\u{ad}ments\\u{a0}4 2");
    }

    #[test]
    fn nothing_that_is_shown_steers_the_terminal() {
        assert_eq!(escape("a\u{1b}[2Jb\nc"), "a\\u{1b}[2Jb\\nc");
        assert_eq!(escape("schlüssel/Ω"), "schlüssel/Ω");
        assert_eq!(escape("a\u{202e}b\u{2066}c"), "a\\u{202e}b\\u{2066}c");
        assert_eq!(escape("\u{feff}a\u{200b}\u{2028}"), "\\u{feff}a\\u{200b}\\u{2028}");
        assert_eq!(escape("עברית/名前"), "עברית/名前");
    }
}
