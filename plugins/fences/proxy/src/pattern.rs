//! The `--protect` patterns, which say which paths need a fencing token, and of which resource
//! (lock).
//!
//! `/invoices/{id}=invoice/{id}` binds the path `/invoices/42` to the resource `invoice/42`.
//! Without the part after `=`, a write needs a token but may name any resource. `*` and `{name}`
//! match one segment, and a final `**` matches zero or more.
//!
//! A pattern can be compared with a path in three ways. It may match the path itself (`matches`),
//! an ancestor of the path (`covers`), or paths below it (`reaches_below`). The module `rules`
//! combines these answers for a list of patterns.

use crate::paths::Path;
use std::collections::BTreeMap;

/// One `--protect` pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    segments: Vec<Segment>,
    /// Whether the pattern ends in `**`, which is not among the `segments`.
    rest: bool,
    /// The template after `=`, if any.
    resource: Option<Vec<Piece>>,
}

/// One segment of a pattern's path: literal text, `*` or `{name}`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Segment {
    Is(String),
    Any,
    Named(String),
}

/// One part of the resource's template: literal text or `{name}`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Name(String),
}

/// How a pattern protects a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Match {
    No,
    /// Protected, by whatever resource the writer names.
    Yes,
    /// Protected, and it belongs to this resource.
    Of(String),
}

/// How a pattern protects the descendants of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reach {
    No,
    /// Some are protected, by whatever resource the writer names.
    Any,
    /// Those that are protected belong to this resource.
    Of(String),
    /// The protected descendants belong to several resources.
    Many,
}

impl Segment {
    fn takes(&self, given: &str) -> bool {
        match self {
            Self::Is(text) => text == given,
            Self::Any | Self::Named(_) => true,
        }
    }

    fn name(&self) -> Option<&str> {
        if let Self::Named(name) = self { Some(name) } else { None }
    }
}

impl Pattern {
    /// The pattern `/**`, which protects every path and lets the writer name any resource.
    #[must_use]
    pub fn everything() -> Self {
        Self { segments: Vec::new(), rest: true, resource: None }
    }

    /// Parses `PATTERN` or `PATTERN=RESOURCE`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("`{text}`: {why}");
        let (path, resource) = match text.split_once('=') {
            Some((path, resource)) => (path, Some(resource)),
            None => (text, None),
        };
        let path =
            Path::read(path).map_err(|why| wrong(&format!("the pattern is invalid: {why}")))?;
        let mut segments = path.0;
        let rest = segments.last().is_some_and(|last| last == "**");
        if rest {
            segments.pop();
        }
        let segments: Vec<Segment> =
            segments.into_iter().map(segment).collect::<Result<_, _>>().map_err(|e| wrong(&e))?;
        let resource = resource.map(pieces).transpose().map_err(|e| wrong(&e))?;
        let pattern = Self { segments, rest, resource };
        pattern.check_names().map_err(|e| wrong(&e))?;
        Ok(pattern)
    }

    /// Whether the pattern has a `=RESOURCE` part.
    pub(crate) fn binds(&self) -> bool {
        self.resource.is_some()
    }

    /// Whether this is `/**` without a resource, so that the path of a request makes no difference.
    pub(crate) fn is_everything(&self) -> bool {
        *self == Self::everything()
    }

    pub(crate) fn matches(&self, path: &Path) -> Match {
        let longer = path.0.len() > self.segments.len();
        if path.0.len() < self.segments.len() || (longer && !self.rest) {
            return Match::No;
        }
        let both = || self.segments.iter().zip(&path.0);
        if !both().all(|(segment, given)| segment.takes(given)) {
            return Match::No;
        }
        let names = both().filter_map(|(segment, given)| Some((segment.name()?, given.as_str())));
        match &self.resource {
            Some(pieces) => Match::Of(filled(pieces, &names.collect())),
            None => Match::Yes,
        }
    }

    /// Matches the pattern against an ancestor of `path`. A write to `/invoices/42/x` can make the
    /// storage turn `/invoices/42` into a directory, so it needs the same token as that ancestor.
    pub(crate) fn covers(&self, path: &Path) -> Match {
        match path.0.get(..self.segments.len()) {
            Some(own) if own.len() < path.0.len() => self.matches(&Path(own.to_vec())),
            _ => Match::No,
        }
    }

    /// How the pattern protects the paths below `path`, which a write to a directory can change.
    pub(crate) fn reaches_below(&self, path: &Path) -> Reach {
        let longer = self.segments.len() > path.0.len() || self.rest;
        let both = || self.segments.iter().zip(&path.0);
        if !longer || !both().all(|(segment, given)| segment.takes(given)) {
            return Reach::No;
        }
        let Some(pieces) = &self.resource else { return Reach::Any };
        let known: BTreeMap<_, _> =
            both().filter_map(|(segment, given)| Some((segment.name()?, given.as_str()))).collect();
        let is_known = |piece: &Piece| match piece {
            Piece::Text(_) => true,
            Piece::Name(name) => known.contains_key(name.as_str()),
        };
        let one = pieces.iter().all(is_known);
        if one { Reach::Of(filled(pieces, &known)) } else { Reach::Many }
    }

    /// The number of segments, not counting a final `**`.
    pub(crate) fn depth(&self) -> usize {
        self.segments.len()
    }

    /// Whether it ends in `**`.
    pub(crate) fn takes_the_rest(&self) -> bool {
        self.rest
    }

    /// Whether this pattern matches every path that `other` matches, so that `other` would never
    /// apply if it came later in the list.
    pub(crate) fn takes_all_of(&self, other: &Self) -> bool {
        let longer = other.segments.len() > self.segments.len() || other.rest;
        let mut both = self.segments.iter().zip(&other.segments);
        self.segments.len() <= other.segments.len()
            && (self.rest || !longer)
            && both.all(|(own, other)| {
                own.name().is_some() || matches!(own, Segment::Any) || own == other
            })
    }

    /// Refuses a placeholder that appears twice in the path, or only in the resource.
    fn check_names(&self) -> Result<(), String> {
        let mut names = Vec::new();
        for segment in &self.segments {
            if let Segment::Named(name) = segment {
                if names.contains(name) {
                    return Err(format!("the placeholder {{{name}}} appears twice in the path"));
                }
                names.push(name.clone());
            }
        }
        for piece in self.resource.iter().flatten() {
            if let Piece::Name(name) = piece
                && !names.contains(name)
            {
                return Err(format!(
                    "the placeholder {{{name}}} is used in the resource name (after =) but is not \
                     in the path (before =)"
                ));
            }
        }
        Ok(())
    }
}

fn segment(text: String) -> Result<Segment, String> {
    if text == "*" {
        return Ok(Segment::Any);
    }
    if let Some(name) = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        return if is_name(name) {
            Ok(Segment::Named(name.to_owned()))
        } else {
            Err(format!("{text} is an invalid placeholder name: use only letters, digits and _"))
        };
    }
    if text.contains(['*', '{', '}']) {
        return Err(format!(
            "`{text}`: a path segment must be literal text, *, {{name}}, or ** at the end"
        ));
    }
    Ok(Segment::Is(text))
}

/// Parses the resource's template.
fn pieces(template: &str) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut rest = template;
    while let Some((text, after)) = rest.split_once('{') {
        let Some((name, after)) = after.split_once('}') else {
            return Err("the resource name (after =) has a { without a closing }".to_owned());
        };
        if !is_name(name) {
            return Err(format!(
                "{{{name}}} is an invalid placeholder name: use only letters, digits and _"
            ));
        }
        pieces.push(Piece::Text(text.to_owned()));
        pieces.push(Piece::Name(name.to_owned()));
        rest = after;
    }
    pieces.push(Piece::Text(rest.to_owned()));
    pieces.retain(|piece| *piece != Piece::Text(String::new()));
    if pieces.is_empty() {
        Err("the resource name (after =) must not be empty".to_owned())
    } else {
        Ok(pieces)
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Builds the resource's name, by replacing each placeholder with the path segment that it matched.
fn filled(pieces: &[Piece], names: &BTreeMap<&str, &str>) -> String {
    let one = |piece: &'_ Piece| match piece {
        Piece::Text(text) => text.clone(),
        // `check_names` ensures that the path has every name.
        Piece::Name(name) => names.get(name.as_str()).copied().unwrap_or_default().to_owned(),
    };
    pieces.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pattern: &str, path: &str) -> Match {
        let pattern = Pattern::parse(pattern).expect("a pattern");
        pattern.matches(&Path::read(path).expect("a path"))
    }

    fn resource(name: &str) -> Match {
        Match::Of(name.to_owned())
    }

    #[test]
    fn a_template_binds_a_path_to_its_resource() {
        let invoice = "/invoices/{id}=invoice/{id}";
        assert_eq!(of(invoice, "/invoices/42"), resource("invoice/42"));
        assert_eq!(of(invoice, "/invoices/42/"), resource("invoice/42"));
        assert_eq!(of(invoice, "/invoices/a%20b"), resource("invoice/a b"));
        assert_eq!(of(invoice, "/invoices"), Match::No);
        assert_eq!(of(invoice, "/invoices/42/lines"), Match::No);
        assert_eq!(of("/{a}/{b}/**={b}-{a}!", "/x/y/z/w"), resource("y-x!"));
        assert_eq!(of("/report=reports/daily", "/report"), resource("reports/daily"));
    }

    #[test]
    fn stars_stand_for_one_segment_or_all_the_rest() {
        for (pattern, path, matched) in [
            ("/**", "/", true),
            ("/**", "/a/b", true),
            ("/a/**", "/a", true),
            ("/a/**", "/a/b/c", true),
            ("/a/**", "/ab", false),
            ("/a/*", "/a/b", true),
            ("/a/*", "/a", false),
            ("/a/*/c", "/a/b/c", true),
            ("/", "/", true),
            ("/", "/a", false),
        ] {
            let expected = if matched { Match::Yes } else { Match::No };
            assert_eq!(of(pattern, path), expected, "{pattern} {path}");
        }
        assert!(Pattern::parse("/**").expect("a pattern").is_everything());
    }

    #[test]
    fn a_collection_is_known_to_hold_what_is_protected() {
        let below = |pattern: &str, path: &str| {
            let pattern = Pattern::parse(pattern).expect("a pattern");
            pattern.reaches_below(&Path::read(path).expect("a path"))
        };
        for (pattern, path, reach) in [
            ("/invoices/{id}", "/invoices", Reach::Any),
            ("/invoices/{id}", "/", Reach::Any),
            ("/a/*/c", "/a/b", Reach::Any),
            ("/a/**", "/a/b/c", Reach::Any),
            ("/invoices/{id}", "/invoices/42", Reach::No),
            ("/invoices/{id}", "/orders", Reach::No),
            ("/invoices/{id}=invoice/{id}", "/invoices", Reach::Many),
            ("/{year}/{id}={year}", "/2026", Reach::Of("2026".to_owned())),
            ("/{year}/**={year}", "/2026/x", Reach::Of("2026".to_owned())),
        ] {
            assert_eq!(below(pattern, path), reach, "{pattern} {path}");
        }
    }

    #[test]
    fn what_lies_below_a_path_is_covered_by_its_pattern() {
        let covers = |pattern: &str, path: &str| {
            let pattern = Pattern::parse(pattern).expect("a pattern");
            pattern.covers(&Path::read(path).expect("a path"))
        };
        let invoice = "/invoices/{id}=invoice/{id}";
        assert_eq!(covers(invoice, "/invoices/42/x/y"), resource("invoice/42"));
        assert_eq!(covers("/a/*", "/a/b/c"), Match::Yes);
        // Neither the path itself, nor ancestors, nor other trees.
        for path in ["/invoices/42", "/invoices", "/", "/orders/42/x"] {
            assert_eq!(covers(invoice, path), Match::No, "{path}");
        }
    }

    #[test]
    fn a_pattern_takes_all_of_those_that_match_nothing_else() {
        let takes = |first: &str, second: &str| {
            let [first, second] = [first, second].map(|it| Pattern::parse(it).expect("a pattern"));
            first.takes_all_of(&second)
        };
        for (first, second) in [
            ("/**", "/a/{id}=a/{id}"),
            ("/**=all", "/"),
            ("/a/**", "/a"),
            ("/a/**", "/a/b/**"),
            ("/{x}/**", "/a/{id}"),
            ("/a/*", "/a/b=b"),
            ("/a/b", "/a/b"),
        ] {
            assert!(takes(first, second), "{first} {second}");
        }
        for (first, second) in [
            ("/a/{id}", "/**"),
            ("/a/**", "/b"),
            ("/a/**", "/{x}/b"),
            ("/a/*", "/a/b/c"),
            ("/a/*", "/a/b/**"),
            ("/a/b/**", "/a/*"),
        ] {
            assert!(!takes(first, second), "{first} {second}");
        }
    }

    #[test]
    fn what_is_no_pattern_is_refused() {
        for text in [
            "", "a", "/a/../b", "//", "/a*b", "/**/b", "/{}", "/{a-b}", "/{a}/{a}", "/a={b}",
            "/a=", "/a={", "/{a}={a", "/x{a}",
        ] {
            assert!(Pattern::parse(text).is_err(), "{text}");
        }
    }
}
