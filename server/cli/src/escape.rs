//! Escapes untrusted text before it is printed.

/// Escapes client-supplied text, so that it cannot control the terminal or break a row.
pub fn escape(text: &str) -> String {
    if text.is_empty() {
        return "-".to_owned();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    // A space at an end cannot be seen otherwise.
    if text.starts_with(' ') || text.ends_with(' ') { format!("\"{escaped}\"") } else { escaped }
}

/// Control characters, and invisible or bidirectional ones that could disguise a name.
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
