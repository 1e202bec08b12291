//! The form of a name, which leaves out the words that look generated: `web/4711` and `web/4712`
//! have the same form.

use std::hash::{DefaultHasher, Hasher as _};

/// Stands for a word in which names differ.
pub const ANY: &str = "*";
/// The shortest group of a UUID. It can lack a digit by chance.
const HEX_WORD_MIN: usize = 4;

/// A hash of a name without the words that look generated.
#[must_use]
pub fn hash_form(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (word, separator) in words(name) {
        let word = if looks_generated(word) { ANY } else { word };
        hasher.write(word.as_bytes());
        hasher.write(separator.as_bytes());
    }
    hasher.finish()
}

/// One name for two names of the same form.
pub fn common_name(one: &str, other: &str) -> String {
    let mut name = String::new();
    for ((word, separator), (other_word, _)) in words(one).zip(words(other)) {
        name.push_str(if word == other_word { word } else { ANY });
        name.push_str(separator);
    }
    name
}

/// Each word with the sign that ends it.
fn words(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = name.split_inclusive(is_separator);
    pieces.map(|piece| piece.split_at(piece.trim_end_matches(is_separator).len()))
}

fn is_separator(sign: char) -> bool {
    sign.is_ascii() && !sign.is_ascii_alphanumeric() && sign != '*'
}

fn looks_generated(word: &str) -> bool {
    let is_hex = word.len() >= HEX_WORD_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex || word.bytes().any(|byte| byte.is_ascii_digit())
}
