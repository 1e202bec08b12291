//! Parses a query string strictly. An unknown, repeated or undecodable parameter is an error, so
//! that a misspelt filter does not silently return the wrong list.

use leasehold_convert::from_wire;
use leasehold_core::{ClientId, Token};
use leasehold_wire::api::Invalid;
use std::ops::RangeInclusive;

/// The range of the parameter `limit`, which is the number of items in one page of a list.
pub(crate) const LIMIT: RangeInclusive<u64> = 1..=1_000;
pub(crate) const LIMIT_DEFAULT: u64 = 100;

/// The parameters of one request.
#[derive(Debug)]
pub(crate) struct Query {
    pairs: Vec<(&'static str, String)>,
}

impl Query {
    /// Parses a query that may have each of `known` once.
    pub(crate) fn parse(text: &str, known: &'static [&'static str]) -> Result<Self, Invalid> {
        let mut pairs: Vec<(&'static str, String)> = Vec::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = known_name(name, known)?;
            if pairs.iter().any(|(earlier, _)| *earlier == name) {
                return Err(Invalid::field(name, "appears more than once", "one value"));
            }
            let value = decode(value).ok_or_else(|| {
                Invalid::field(name, "is not percent-encoded UTF-8", "percent-encoded UTF-8")
            })?;
            pairs.push((name, value));
        }
        Ok(Self { pairs })
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn required(&self, name: &'static str) -> Result<&str, Invalid> {
        self.text(name).ok_or_else(|| Invalid::field(name, "is missing", "a query parameter"))
    }

    /// Reads a parameter that must be a whole number within `range`.
    pub(crate) fn number(
        &self,
        name: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, Invalid> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match digits(text) {
            Some(number) if range.contains(&number) => Ok(Some(number)),
            _ => {
                let allowed = format!("{} to {}", range.start(), range.end());
                Err(wrong_value(name, text, &format!("a number from {allowed}"), allowed))
            }
        }
    }

    pub(crate) fn token(&self) -> Result<Option<Token>, Invalid> {
        Ok(self.number("token", 1..=Token::LIMIT - 1)?.map(Token))
    }

    pub(crate) fn limit(&self) -> Result<usize, Invalid> {
        Ok(self.number("limit", LIMIT)?.unwrap_or(LIMIT_DEFAULT) as usize)
    }

    pub(crate) fn client(&self) -> Result<Option<ClientId>, Invalid> {
        self.text("client_id").map(from_wire::client_id).transpose()
    }

    /// Reads a parameter that must be one of `words`, and returns the value that goes with the
    /// word.
    pub(crate) fn choice<T: Copy>(
        &self,
        name: &'static str,
        words: &[(&'static str, T)],
    ) -> Result<Option<T>, Invalid> {
        let Some(text) = self.text(name) else { return Ok(None) };
        if let Some((_, meaning)) = words.iter().find(|(word, _)| *word == text) {
            return Ok(Some(*meaning));
        }
        let allowed = words.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", ");
        Err(wrong_value(name, text, &format!("one of {allowed}"), allowed))
    }

    /// Whether the query asks for a *stale* read, which a node answers from its own state without
    /// asking the leader.
    pub(crate) fn stale(&self) -> Result<bool, Invalid> {
        let words = [("linearizable", false), ("stale", true)];
        Ok(self.choice("consistency", &words)?.unwrap_or(false))
    }
}

/// The error for a parameter whose `text` is not as `expected`. It quotes at most 80 characters of
/// the text.
pub(crate) fn wrong_value(
    name: &'static str,
    text: &str,
    expected: &str,
    allowed: String,
) -> Invalid {
    let shown = text.escape_debug().to_string();
    Invalid::field(name, format!("is `{shown:.80}`, and must be {expected}"), allowed)
}

/// Parses a decimal number. Unlike `str::parse` it refuses a sign.
pub(crate) fn digits(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

pub(crate) fn bad_cursor() -> Invalid {
    Invalid::field(
        "cursor",
        "is not a valid pagination cursor for this list",
        "a `next_cursor` of the same query",
    )
}

/// Whether a query, valid or not, asks for a stale read.
pub(crate) fn says_stale(text: &str) -> bool {
    pairs(text).any(|(name, value)| name == "consistency" && value == "stale")
}

/// Lists every name with its value, without any checks. Text that cannot be decoded is left as it
/// is.
pub(crate) fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let read = |raw: &str| decode(raw).unwrap_or_else(|| raw.to_owned());
    text.split('&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (read(name), read(value))
    })
}

fn known_name(raw: &str, known: &'static [&'static str]) -> Result<&'static str, Invalid> {
    let name = decode(raw);
    let found = known.iter().find(|known| name.as_deref() == Some(**known));
    found.copied().ok_or_else(|| {
        let shown: String = name.as_deref().unwrap_or(raw).chars().take(64).collect();
        Invalid::field(shown, "is not a parameter of this request", known.join(", "))
    })
}

/// Undoes percent-encoding, and the plus sign that forms write for a space.
fn decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => hex(rest.next()?)? << 4 | hex(rest.next()?)?,
            other => other,
        });
    }
    String::from_utf8(bytes).ok()
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).map(|value| value as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Query, Invalid> {
        Query::parse(text, &["resource", "limit"])
    }

    #[test]
    fn values_are_decoded_once() {
        for (raw, value) in [
            ("a%2Fb", "a/b"),
            ("a/b", "a/b"),
            ("a+b%2b", "a b+"),
            ("%252F", "%2F"),
            ("%C3%A9", "é"),
            ("", ""),
            ("..", ".."),
        ] {
            assert_eq!(parse(&format!("resource={raw}")).expect(raw).text("resource"), Some(value));
        }
        assert_eq!(parse("").expect("empty").text("resource"), None);
        assert_eq!(parse("&resource=a&").expect("bare ampersands").text("resource"), Some("a"));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, field) in [
            ("resource=%", "resource"),
            ("resource=%2", "resource"),
            ("resource=%zz", "resource"),
            ("resource=%FF", "resource"),
            ("resource=a&resource=a", "resource"),
            ("Resource=a", "Resource"),
            ("ressource=a", "ressource"),
        ] {
            assert_eq!(parse(text).expect_err(text).field.as_deref(), Some(field), "{text}");
        }
        assert_eq!(
            parse("").expect("empty").required("resource").expect_err("missing").field.as_deref(),
            Some("resource")
        );
    }

    #[test]
    fn a_wrong_value_is_quoted_in_one_short_line() {
        let problem = |text: &str| parse(text).expect(text).limit().expect_err(text).problem;
        assert_eq!(problem("limit=1o"), "is `1o`, and must be a number from 1 to 1000");
        assert!(problem("limit=a%0Ab").starts_with(r"is `a\nb`"));
        assert!(problem(&format!("limit={}", "9".repeat(5_000))).len() < 200);
        let word = parse("resource=expird").expect("a query").choice("resource", &[("expired", 1)]);
        assert_eq!(word.expect_err("no word").problem, "is `expird`, and must be one of expired");
    }

    #[test]
    fn a_stale_answer_is_asked_for_in_any_encoding() {
        for text in ["consistency=stale", "a=1&consistency=stale&b", "%63onsistency=%73tale"] {
            assert!(says_stale(text), "{text}");
        }
        for text in
            ["", "consistency", "consistency=linearizable", "x=consistency=stale", "%=stale"]
        {
            assert!(!says_stale(text), "{text}");
        }
    }

    #[test]
    fn numbers_are_digits_within_their_range() {
        let number =
            |text: &str| parse(&format!("limit={text}")).expect("known").number("limit", 1..=1_000);
        assert_eq!(number("1").expect("in range"), Some(1));
        assert_eq!(number("1000").expect("in range"), Some(1_000));
        for text in ["0", "1001", "-1", "%2B1", "1.0", "", "99999999999999999999"] {
            assert!(number(text).is_err(), "{text}");
        }
    }
}
