//! Makes text that users chose, such as the names of locks and clients, safe to show on a page.
//!
//! Besides escaping HTML, it replaces characters that are invisible or that reorder text with their
//! code point, as in `U+202E`. Otherwise a client could choose a name that looks exactly like
//! another, and an operator might act on the wrong one.

/// Escapes a text, and wraps it in `bdi`, so that right-to-left text cannot reorder the words
/// around it.
pub(crate) fn html(text: &str) -> String {
    format!("<bdi>{}</bdi>", reveal(text, true))
}

/// Shows invisible characters without markup, as in `[U+202E]`, for titles and attributes. The
/// result is not escaped, because the template does that.
pub(crate) fn plain(text: &str) -> String {
    reveal(text, false)
}

/// Turns a message of the API into HTML. Backticks in it enclose names and values, which become
/// `code` elements. If the backticks do not pair up, they are left as they are.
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

/// Escapes source code for a `pre` element. Spaces and line breaks are left as they are, because
/// that element shows them.
pub(crate) fn code(text: &str) -> String {
    text.split('\n').map(reveal_words).collect::<Vec<_>>().join("\n")
}

/// Quotes a text as one word for a shell. An invisible character is written as its bytes, so that
/// the page shows exactly what the reader copies.
pub(crate) fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c)) {
        return text.to_owned();
    }
    let quote = |c: char| match c {
        '\'' => r"'\''".to_owned(),
        _ if c != ' ' && is_invisible(c) => {
            let bytes = c.to_string().into_bytes().into_iter().map(|it| format!(r"\x{it:02x}"));
            format!("'$'{}''", String::from_iter(bytes))
        }
        _ => c.to_string(),
    };
    format!("'{}'", String::from_iter(text.chars().map(quote)))
}

/// Applies `reveal` to each word, so that the spaces between words are never marked.
fn reveal_words(text: &str) -> String {
    text.split([' ', '\n']).map(|word| reveal(word, true)).collect::<Vec<_>>().join(" ")
}

/// Replaces each character that a reader would not see with a visible sign. With `markup`, the
/// result is escaped HTML, and otherwise it is plain text.
fn reveal(text: &str, markup: bool) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut before = ' ';
    for (at, c) in text.char_indices() {
        let hidden = match c {
            // A browser drops leading, trailing and repeated spaces.
            ' ' => before == ' ' || at + 1 == text.len(),
            // Emoji and scripts from Arabic (U+0600) upwards need these joiners and this variation
            // selector. They are marked only after a lower character, or if repeated.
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

/// Whether a character is a control, white space, the blank of Braille, or one of Unicode's default
/// ignorable code points.
pub(crate) fn is_invisible(c: char) -> bool {
    c.is_control()
        || c.is_whitespace()
        || matches!(u32::from(c),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
            | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x2800 | 0x3164
            | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x1bca0..=0x1bca3
            | 0x1d173..=0x1d17a | 0xe0000..=0xe0fff)
}
