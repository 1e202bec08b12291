//! Users' text on a page. Characters that hide or reorder text are shown by their number, so that
//! one name cannot use them to pass for another.

/// Escaped, and isolated from the direction of the text around it.
pub(crate) fn html(text: &str) -> String {
    format!("<bdi>{}</bdi>", reveal(text, true))
}

/// For titles and attributes, where markup has no place. The template still escapes it.
pub(crate) fn plain(text: &str) -> String {
    reveal(text, false)
}

/// A sentence of the API, in which backticks enclose names and values.
pub(crate) fn prose(text: &str) -> String {
    let parts: Vec<_> = text.split('`').collect();
    if parts.len().is_multiple_of(2) {
        return reveal(text, true);
    }
    let parts = parts.iter().enumerate().map(|(at, part)| match at % 2 {
        0 => reveal_words(part),
        _ => format!("<code>{}</code>", html(part)),
    });
    parts.collect()
}

/// Source code for a `pre`, which shows spaces and line breaks by itself.
pub(crate) fn code(text: &str) -> String {
    text.split('\n').map(reveal_words).collect::<Vec<_>>().join("\n")
}

fn reveal_words(text: &str) -> String {
    text.split([' ', '\n']).map(|word| reveal(word, true)).collect::<Vec<_>>().join(" ")
}

fn reveal(text: &str, markup: bool) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut before = ' ';
    for (at, c) in text.char_indices() {
        let hidden = match c {
            // A browser drops these spaces.
            ' ' => before == ' ' || at + 1 == text.len(),
            // Emoji and several scripts are spelt with these.
            '\u{200c}' | '\u{200d}' | '\u{fe0f}' => before < '\u{600}' || before == c,
            _ => is_invisible(c),
        };
        if hidden {
            let sign = if c == ' ' { "␣".to_owned() } else { format!("U+{:04X}", u32::from(c)) };
            let (open, close) =
                if markup { ("<span class=\"escape\">", "</span>") } else { ("[", "]") };
            shown.extend([open, &sign, close]);
        } else if markup && matches!(c, '<' | '>' | '&' | '"' | '\'') {
            shown += &format!("&#{};", u32::from(c));
        } else {
            shown.push(c);
        }
        before = c;
    }
    shown
}

/// Controls, white space, the blank of Braille, and Unicode's default ignorable code points.
pub(crate) fn is_invisible(c: char) -> bool {
    c.is_control()
        || c.is_whitespace()
        || matches!(u32::from(c),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
            | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x2800 | 0x3164
            | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x1bca0..=0x1bca3
            | 0x1d173..=0x1d17a | 0xe0000..=0xe0fff)
}
