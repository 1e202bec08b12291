//! Patterns of resource names, such as `payments/**`. A *binding* applies a policy to the resources
//! that match its pattern.
//!
//! A *segment* is a part of a name between slashes. `*` matches any text within one segment. The
//! segment `**` matches any number of segments, and at the end of a pattern at least one. A pattern
//! has at most one `**` and a segment at most one `*`, so matching never backtracks.
//!
//! The functions `doubt` and `doubt_of_settings` warn of patterns that are valid, but probably do
//! not mean what their author intended.

use crate::api::parse::Invalid;
use crate::api::{SettingValue, Settings};

/// The longest pattern, which equals the longest name of a resource.
const BYTES_MAX: usize = 512;
const ALLOWED: &str = "a resource name of 1 to 512 bytes, with at most one `*` in each segment \
                       and one segment `**`, as in `payments/**`, `*/nightly` or `jobs/eu-*`";

#[derive(Debug)]
enum Segment {
    Exact(String),
    /// A segment with a `*`: the text before it, and the text after it.
    Around(String, String),
}

impl Segment {
    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == text,
            Self::Around(start, end) => {
                text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
            }
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(text), segment) | (segment, Self::Exact(text)) => segment.matches(text),
            (Self::Around(start, end), Self::Around(other_start, other_end)) => {
                (start.starts_with(other_start) || other_start.starts_with(start))
                    && (end.ends_with(other_end) || other_end.ends_with(end))
            }
        }
    }
}

/// The pattern of the resources that a binding covers.
#[derive(Debug)]
pub struct Pattern {
    /// The segments before `**`, or all segments if there is none.
    head: Vec<Segment>,
    /// The segments after `**`, if there is one.
    tail: Option<Vec<Segment>>,
}

impl Pattern {
    /// Parses a binding's field `pattern`. The error names that field.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        Self::in_field("pattern", text)
    }

    /// Parses the field `except` of a binding that has this pattern. Each *exception* is a pattern
    /// of resources that the binding leaves out. One that would leave out nothing is refused.
    pub fn exceptions(&self, texts: &[String]) -> Result<Vec<Self>, Invalid> {
        // The size is limited because a binding is stored with all its kept revisions in one value
        // of the catalog, the replicated store of policies.
        let (count, bytes) = (texts.len(), texts.iter().map(String::len).sum::<usize>());
        if count > 16 || bytes > 2048 {
            let problem =
                format!("has {count} patterns of {bytes} bytes in total, which is above the limit");
            return Err(Invalid::field(
                "except",
                problem,
                "at most 16 patterns of 2048 bytes together",
            ));
        }
        let within = |text: &String| match Self::in_field("except", text)? {
            one if one.overlaps(self) => Ok(one),
            _ => Err(Invalid::field(
                "except",
                format!("has `{text:.80}`, which excludes nothing that `pattern` matches"),
                "patterns of whole names, as `payments/test/**` within `payments/**`",
            )),
        };
        texts.iter().map(within).collect()
    }

    fn in_field(field: &'static str, text: &str) -> Result<Self, Invalid> {
        let refuse = |problem: &str| {
            let shown = format!("{text:.80}").replace(char::is_control, "?");
            Err(Invalid::field(
                field,
                format!("is `{shown}`, which is not a valid pattern, because it has {problem}"),
                ALLOWED,
            ))
        };
        if text.is_empty() || text.len() > BYTES_MAX {
            return refuse(&format!("{} bytes", text.len()));
        }
        if text.contains(char::is_control) {
            return refuse("a control character");
        }
        // A resource's name may have the following features too. But in a pattern they are more
        // likely a typing error, with which the binding would silently match nothing.
        if text.contains('\u{feff}') {
            return refuse("a byte order mark (U+FEFF): remove it");
        }
        if text.trim() != text {
            return refuse("a space at its start or end");
        }
        if text.ends_with('/') {
            return refuse("a `/` at its end: add `**` for all resources below it");
        }
        let (mut head, mut tail) = (Vec::new(), None);
        for part in text.split('/') {
            let segment = match part.split_once('*') {
                Some(("", "*")) if tail.is_some() => return refuse("`**` twice"),
                Some(("", "*")) => {
                    tail = Some(Vec::new());
                    continue;
                }
                Some((_, end)) if end.contains('*') => return refuse("two `*` in one segment"),
                Some((start, end)) => Segment::Around(start.into(), end.into()),
                None => Segment::Exact(part.into()),
            };
            tail.as_mut().unwrap_or(&mut head).push(segment);
        }
        // A final `**` must match at least one segment, so treat it as `**/*`.
        if let Some(tail) = tail.as_mut().filter(|tail| tail.is_empty()) {
            tail.push(Segment::Around(String::new(), String::new()));
        }
        Ok(Self { head, tail })
    }

    /// Whether the pattern matches the name of a resource.
    #[must_use]
    pub fn matches(&self, resource: &str) -> bool {
        let fits = |segment: &Segment, part: Option<&str>| part.is_some_and(|p| segment.matches(p));
        let mut parts = resource.split('/');
        self.head.iter().all(|segment| fits(segment, parts.next()))
            && match &self.tail {
                Some(tail) => tail.iter().rev().all(|segment| fits(segment, parts.next_back())),
                None => parts.next().is_none(),
            }
    }

    /// The first segment of every match, if they all have the same.
    #[must_use]
    pub fn first_segment(&self) -> Option<&str> {
        match self.head.first()? {
            Segment::Exact(text) => Some(text),
            Segment::Around(..) => None,
        }
    }

    /// Whether any name matches both this pattern and `other`.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let same_end = |ours: &[Segment], theirs: &[Segment]| {
            ours.iter().rev().zip(theirs.iter().rev()).all(|(a, b)| a.overlaps(b))
        };
        self.head.iter().zip(&other.head).all(|(a, b)| a.overlaps(b))
            && match (&self.tail, &other.tail) {
                (None, None) => self.head.len() == other.head.len(),
                (Some(ours), Some(theirs)) => same_end(ours, theirs),
                (Some(tail), None) => {
                    self.head.len() + tail.len() <= other.head.len() && same_end(tail, &other.head)
                }
                (None, Some(_)) => other.overlaps(self),
            }
    }
}

/// Warns of a pattern that is valid, but was probably written for a shell or as a regular expression.
#[must_use]
pub fn doubt(pattern: &str) -> Option<String> {
    let signs = ["{", "[", "?", "|", "(", "\\", "/.*", ","];
    let sign = signs.into_iter().find(|sign| pattern.contains(sign));
    let sign = sign.or(["!", "^", ".*"].into_iter().find(|sign| pattern.starts_with(sign)))?;
    let cure = match sign {
        "!" => "leave resources out with `except`",
        "," => "give each pattern separately, not as a comma-separated list",
        "{" | "|" | "[" => "make one binding for each name",
        _ => "only `*` and `**` are wildcards",
    };
    let sign = sign.trim_start_matches('/').trim_end_matches('*');
    Some(format!(
        "in the pattern `{pattern}`, `{sign}` matches only itself and has no special meaning: \
         {cure}"
    ))
}

/// Warns if a setting of a built-in policy looks like a regular expression, although that policy's
/// only wildcard is `*`. This is no error, because the value may really contain those characters,
/// and a stored binding may already have them.
#[must_use]
pub fn doubt_of_settings(policy: &str, settings: &Settings) -> Option<String> {
    let keys: &[&str] = match policy {
        "required-metadata" => &["patterns"],
        "hours" => &["exempt_metadata", "exempt_principals"],
        "allow-list" => &["principals", "clients"],
        "priority-class" => &["classes"],
        _ => return None,
    };
    let mut patterns = keys.iter().flat_map(|key| match settings.get(*key) {
        Some(SettingValue::Texts(texts)) => texts.as_slice(),
        Some(SettingValue::Text(text)) => std::slice::from_ref(text),
        _ => &[],
    });
    let pattern =
        patterns.find(|pattern| looks_like_regex(pattern))?.replace(char::is_control, "?");
    Some(format!(
        "the setting value `{pattern:.80}` looks like a regular expression, but this policy's only \
         wildcard is `*`: use `*`, or a CEL rule with `matches`"
    ))
}

/// Whether a pattern has a combination of characters that is typical of a regular expression. A
/// single special character proves nothing: `renovate[bot]`, `auth0|7` and `eu.*` are ordinary
/// patterns.
fn looks_like_regex(pattern: &str) -> bool {
    let signs = ["0-9]", "a-z]", "A-Z]", "]+", "]{", "\\d", "\\w", "\\.", ".+", "-.*", "=.*", "=^"];
    let has_choice = pattern.split_once(['=', '(']).is_some_and(|(_, rest)| rest.contains('|'));
    let is_anchored = pattern.starts_with('^') || pattern.ends_with('$');
    has_choice || is_anchored || signs.into_iter().any(|sign| pattern.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_expression_in_the_settings_of_a_ready_policy_is_doubted() {
        let is_doubted = |policy: &str, key: &str, pattern: &str| {
            let list = SettingValue::Texts(vec!["a=b".to_owned(), pattern.to_owned()]);
            doubt_of_settings(policy, &Settings::from([(key.to_owned(), list)])).is_some()
        };
        for pattern in ["t=OPS-[0-9]+", r"t=OPS-\d+", "t=^OPS", "t=OPS-.*", "env=prod|test"] {
            assert!(is_doubted("required-metadata", "patterns", pattern), "{pattern}");
            assert!(!is_doubted("own", "patterns", pattern), "{pattern}");
        }
        assert!(is_doubted("allow-list", "principals", "(ann|bob)"));
        for pattern in ["renovate[bot]", "auth0|7", "eu.*", "ann+ci@*"] {
            assert!(!is_doubted("allow-list", "principals", pattern), "{pattern}");
        }
    }

    #[test]
    fn the_signs_of_other_pattern_languages_are_doubted() {
        for pattern in ["p/{eu,us}/**", "p/[ab]", "p/?", "p/.*", ".*", "!p/test/**", "^p/*", "a,b"]
        {
            assert!(doubt(pattern).is_some(), "{pattern}");
        }
        for pattern in ["p/**", "logs/app.*", "hello!", "*/nightly"] {
            assert_eq!(doubt(pattern), None);
        }
    }

    #[test]
    fn a_pattern_matches_whole_segments() {
        for (text, matched, unmatched) in [
            ("a/b", "a/b", "a a/b/ a/bc /a/b A/b"),
            ("a/**", "a/b a/b/c a/ a//b", "a ab/c b/a/c"),
            ("*/n", "a/n /n", "n a/b/n a/n/b"),
            ("**/n", "n a/n a/b/n", "an n/a"),
            ("a/**/a", "a/a a/b/c/a", "a a/b"),
            ("é*é", "éé éxé", "é é/é"),
            ("**", "a / a/b/c", ""),
        ] {
            let pattern = Pattern::parse(text).expect(text);
            for (names, expected) in [(matched, true), (unmatched, false)] {
                for name in names.split_whitespace() {
                    assert_eq!(pattern.matches(name), expected, "{text} on {name}");
                }
            }
        }
    }

    #[test]
    fn a_bad_pattern_is_told_what_is_wrong() {
        for (text, problem) in [
            ("", "0 bytes"),
            (&"a".repeat(513), "513 bytes"),
            ("a\nb", "`a?b`, which is not a valid pattern, because it has a control character"),
            ("pay**", "`pay**`, which is not a valid pattern, because it has two `*`"),
            ("a/ ", "a space"),
            ("\u{feff}a/**", "a byte order mark"),
            ("a/", "add `**`"),
            ("**/a/**", "`**` twice"),
        ] {
            let refusal = Pattern::parse(text).expect_err(text);
            assert!(refusal.problem.contains(problem), "{refusal:?}");
        }
    }

    /// All paths of up to `depth` of these segments.
    fn paths(segments: &[&str], depth: usize) -> Vec<String> {
        let shorter = if depth > 1 { paths(segments, depth - 1) } else { Vec::new() };
        let longer = shorter.iter().flat_map(|p| segments.iter().map(move |s| format!("{p}/{s}")));
        longer.chain(segments.iter().map(ToString::to_string)).collect()
    }

    #[test]
    fn patterns_overlap_exactly_if_a_name_matches_both() {
        let names = paths(&["a", "b", "ab", "ba"], 4);
        let texts = paths(&["a", "b", "a*", "b*", "*a", "*b", "**"], 3);
        let patterns = texts.iter().filter_map(|text| Pattern::parse(text).ok());
        let matched = |p: &Pattern| names.iter().map(|name| p.matches(name)).collect::<Vec<_>>();
        let patterns: Vec<_> = patterns.map(|pattern| (matched(&pattern), pattern)).collect();
        for (ours, one) in &patterns {
            for (theirs, other) in &patterns {
                let shared = ours.iter().zip(theirs).any(|(a, b)| *a && *b);
                assert_eq!(one.overlaps(other), shared, "{one:?} and {other:?}");
            }
        }
    }
}
