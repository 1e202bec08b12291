//! Patterns of resource names.
//!
//! `*` is any text within a segment. The segment `**` is any number of segments, and at the end at
//! least one. A pattern has at most one `**` and a segment at most one `*`, so matching never
//! backtracks.

use crate::refusal::{Refusal, invalid, quoted};

/// As long as the name of a resource.
const BYTES_MAX: usize = 512;
const ALLOWED: &str = "a resource name of 1 to 512 bytes, with at most one `*` in each segment \
                       and one segment `**`, as in `payments/**`, `*/nightly` or `jobs/eu-*`";

#[derive(Debug)]
enum Segment {
    Exact(String),
    /// What stands before and after the `*`.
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

#[derive(Debug)]
pub(crate) struct Pattern {
    head: Vec<Segment>,
    /// The segments after `**`, if there is one.
    tail: Option<Vec<Segment>>,
}

impl Pattern {
    pub(crate) fn parse(text: &str) -> Result<Self, Refusal> {
        let refuse = |problem: &str| {
            Err(invalid("pattern", &format!("is {}, which has {problem}", quoted(text)), ALLOWED))
        };
        if text.is_empty() || text.len() > BYTES_MAX {
            return refuse(&format!("{} bytes", text.len()));
        }
        if text.contains(char::is_control) {
            return refuse("a control character");
        }
        // Such names exist, but a slip is more likely, and it would guard nothing.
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
        if let Some(tail) = tail.as_mut().filter(|tail| tail.is_empty()) {
            tail.push(Segment::Around(String::new(), String::new()));
        }
        Ok(Self { head, tail })
    }

    pub(crate) fn matches(&self, resource: &str) -> bool {
        let fits = |segment: &Segment, part: Option<&str>| part.is_some_and(|p| segment.matches(p));
        let mut parts = resource.split('/');
        self.head.iter().all(|segment| fits(segment, parts.next()))
            && match &self.tail {
                Some(tail) => tail.iter().rev().all(|segment| fits(segment, parts.next_back())),
                None => parts.next().is_none(),
            }
    }

    /// The first segment of every match, if they all have the same.
    pub(crate) fn first_segment(&self) -> Option<&str> {
        match self.head.first()? {
            Segment::Exact(text) => Some(text),
            Segment::Around(..) => None,
        }
    }

    /// Whether some resource matches both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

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
            ("a\nb", "`a?b`, which has a control character"),
            ("pay**", "`pay**`, which has two `*`"),
            ("a/ ", "a space"),
            ("\u{feff}a/**", "a byte order mark"),
            ("a/", "add `**`"),
            ("**/a/**", "`**` twice"),
        ] {
            let refusal = Pattern::parse(text).expect_err(text);
            assert!(refusal.detail.contains(problem), "{refusal:?}");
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
