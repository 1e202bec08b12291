//! Finds the *form* of a name: the name with each word that looks generated replaced by `*`. For
//! example, `web/4711` and `web/4712` both have the form `web/*`.
//!
//! Lock names and client ids often contain numbers or UUIDs. Statistics and reports group such
//! names by their form, so that thousands of similar names count as one. A *word* is a part of a
//! name between ASCII punctuation or spaces.

use std::hash::{DefaultHasher, Hasher as _};

/// The placeholder for a word in which names differ.
pub const ANY: &str = "*";
/// A word of at least this many hexadecimal characters looks generated even if it has no digit. The
/// shortest groups of a UUID have this length, and can consist of letters by chance.
const HEX_WORD_MIN: usize = 4;

/// A hash of the name's form. It is equal for names that differ only in generated words.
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

/// Merges two names of the same form: keeps the words that they share, and puts [`ANY`] in place of
/// the others.
pub fn common_name(one: &str, other: &str) -> String {
    let mut name = String::new();
    for ((word, separator), (other_word, _)) in words(one).zip(words(other)) {
        name.push_str(if word == other_word { word } else { ANY });
        name.push_str(separator);
    }
    name
}

/// Splits a name into pairs of a word and the separator that follows it.
fn words(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = name.split_inclusive(is_separator);
    pieces.map(|piece| piece.split_at(piece.trim_end_matches(is_separator).len()))
}

/// `*` is not a separator, so that a result of [`common_name`] splits into the same words again.
fn is_separator(sign: char) -> bool {
    sign.is_ascii() && !sign.is_ascii_alphanumeric() && sign != '*'
}

fn looks_generated(word: &str) -> bool {
    let is_hex = word.len() >= HEX_WORD_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex || word.bytes().any(|byte| byte.is_ascii_digit())
}
