//! Helpers for reading a [`Request`], and for matching names against patterns with `*`.

use crate::{Operation, Request};

impl Request {
    /// The value of one metadata entry.
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.metadata.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Whether this is a renewal by a client that holds the lock. If its renewals are refused, the
    /// client loses the lock when its lease runs out.
    pub fn is_renewal(&self) -> bool {
        self.operation == Operation::Renew
    }

    /// Whether the principal matches a pattern. An anonymous request matches none, not even `*`.
    pub fn principal_matches(&self, pattern: &str) -> bool {
        !self.principal.is_empty() && matches_pattern(pattern, &self.principal)
    }
}

/// Whether the whole text matches a pattern in which `*` stands for any text. Takes linear time.
pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return pattern == text;
    };
    text.strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last))
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[test]
fn all_short_patterns_match_as_a_naive_search_does() {
    fn naive(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|skip| naive(rest, &text[skip..])),
            [first, rest @ ..] => text.first() == Some(first) && naive(rest, &text[1..]),
        }
    }
    let mut words = vec![String::new()];
    // 121 words have up to four letters, so this makes all of up to five.
    for stem in 0..121 {
        words.extend(['a', 'é', '*'].map(|letter| format!("{}{letter}", words[stem])));
    }
    for pattern in &words {
        for text in &words {
            let expected = naive(pattern.as_bytes(), text.as_bytes());
            assert_eq!(matches_pattern(pattern, text), expected, "{pattern} {text}");
        }
    }
}
