//! Decides from a request's method, path and headers whether it needs a fencing token, and for
//! which resource (lock).
//!
//! A read needs no token. If it has one, it *seals*: the token is recorded, so that no older holder
//! can change what is read. A write needs a token if a `--protect` [`Pattern`] covers its path, or
//! the path in its `Destination` header (WebDAV's `MOVE` and `COPY`).
//!
//! The pattern that applies to a path is the path's *owner*. It may bind the path to one resource,
//! as `/invoices/{id}=invoice/{id}` does, and then only a token of that resource is accepted.
//!
//! A write to a collection (a directory) can change everything below it. `DELETE /invoices`, for
//! example, deletes the data of many resources, and no single token covers that. So a write is
//! refused if paths below its target belong to other resources, unless it is known only to create
//! something new.

use crate::fencing::{Fencing, Headers, required};
use crate::paths::Path;
use crate::pattern::{Match, Pattern, Reach};
use crate::problem::{Code, Problem};
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{Method, Uri};

/// The WebDAV method that creates a collection. It changes nothing below its path.
const MAKES_ONLY: &str = "MKCOL";

/// What counts as a write, and which paths are protected.
#[derive(Debug, Clone)]
pub struct Rules {
    /// Methods that change nothing. All others are writes, known or not.
    pub read_methods: Vec<Method>,
    /// The protected paths. The first pattern that matches a path applies. If none does, the
    /// pattern of the path's nearest matched ancestor applies. Other paths are unprotected.
    pub protect: Vec<Pattern>,
    /// Writes that only create, and so cannot change resources below their path.
    pub makes_only: Vec<MakesOnly>,
}

/// One `--makes-only` setting, such as `POST /invoices`: requests with this method on these paths
/// only create something new.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MakesOnly {
    method: Method,
    paths: Pattern,
}

/// What a request asks of the fence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Demand {
    /// Forward it unchecked.
    Nothing,
    /// A read with a token: record the token first.
    Seal(Fencing),
    /// A protected write, which the fence must admit.
    Write(Fencing),
}

/// How a path is protected.
#[derive(Debug, PartialEq, Eq)]
enum Protection {
    None,
    /// A write needs a token, but may name any resource.
    Any,
    /// A write needs a token of this resource.
    By(String),
    /// A write is refused, because it could change paths below it that belong to other resources.
    Many,
}

impl Default for Rules {
    fn default() -> Self {
        let read_methods = Self::methods("GET,HEAD,OPTIONS,TRACE,PROPFIND").unwrap_or_default();
        Self { read_methods, protect: vec![Pattern::everything()], makes_only: Vec::new() }
    }
}

impl MakesOnly {
    /// Parses `METHOD PATTERN`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("`{text}`: {why}");
        let Some((name, path)) = text.trim().split_once(' ') else {
            return Err(wrong(
                "the value must be an HTTP method and a path, such as `POST /invoices`",
            ));
        };
        let paths = Pattern::parse(path.trim())?;
        if paths.binds() {
            return Err(wrong(
                "the value must not contain =RESOURCE: use --protect to say which resource a path \
                 belongs to",
            ));
        }
        Ok(Self { method: method(name)?, paths })
    }

    fn takes(&self, asked: &Method, path: &Path) -> bool {
        self.method == *asked && self.paths.matches(path) != Match::No
    }
}

/// Parses a method name from the settings. HTTP methods are case-sensitive, so `get` would never
/// match a real request. It is therefore converted to upper case.
fn method(name: &str) -> Result<Method, String> {
    let upper = name.trim().to_ascii_uppercase();
    Method::from_bytes(upper.as_bytes()).map_err(|_| format!("`{name}` is not an HTTP method"))
}

impl Rules {
    /// Parses a comma-separated list of methods.
    pub fn methods(list: &str) -> Result<Vec<Method>, String> {
        list.split(',').map(method).collect()
    }

    /// Finds a pattern that can never apply, because an earlier pattern matches all its paths.
    /// Returns the indexes of the first such pattern and of that earlier one.
    #[must_use]
    pub fn idle(protect: &[Pattern]) -> Option<(usize, usize)> {
        let before = |of: usize| (0..of).find(|at| protect[*at].takes_all_of(&protect[of]));
        (0..protect.len()).find_map(|of| Some((of, before(of)?)))
    }

    /// Classifies a request. Fails if it is a protected write without a suitable token, or if its
    /// fencing headers or its path are invalid.
    pub(crate) fn demand(&self, head: &Parts) -> Result<Demand, Problem> {
        if self.read_methods.contains(&head.method) {
            return Ok(match Headers::read(&head.headers)? {
                Headers::Exclusive(fencing) => Demand::Seal(fencing),
                Headers::Nothing | Headers::Shared => Demand::Nothing,
            });
        }
        let protections = self.protections(head)?;
        if protections.iter().all(|protection| *protection == Protection::None) {
            return Ok(Demand::Nothing);
        }
        let fencing = match Headers::read(&head.headers)? {
            Headers::Exclusive(fencing) => fencing,
            Headers::Nothing => return Err(required("Fencing-Token")),
            Headers::Shared => return Err(shared()),
        };
        for protection in &protections {
            check(protection, &fencing, head)?;
        }
        Ok(Demand::Write(fencing))
    }

    /// The protections of the path and of each `Destination`.
    fn protections(&self, head: &Parts) -> Result<Vec<Protection>, Problem> {
        // With only `/**`, every path is protected alike. So the path is not parsed, and an
        // ambiguous one is not refused.
        if self.protect.iter().any(Pattern::is_everything) && self.protect.len() == 1 {
            return Ok(vec![Protection::Any]);
        }
        let path = read(head.uri.path())?;
        let makes_only = head.method.as_str() == MAKES_ONLY;
        let below =
            !makes_only && !self.makes_only.iter().any(|one| one.takes(&head.method, &path));
        let mut protections = vec![self.protection(&path, below)];
        for destination in head.headers.get_all("destination") {
            protections.push(self.protection(&read(&path_of(destination)?)?, !makes_only));
        }
        Ok(protections)
    }

    /// How `path` is protected. `below` says whether the write can also change the paths below it.
    fn protection(&self, path: &Path, below: bool) -> Protection {
        let owner = self.owner(path);
        let protection = match &owner {
            Some((_, Match::Of(resource))) => Protection::By(resource.clone()),
            Some(_) => Protection::Any,
            None => Protection::None,
        };
        let many = below && self.below(path, owner.map(|(at, _)| at), &protection);
        if many { Protection::Many } else { protection }
    }

    /// The index of the pattern that applies to `path`, and its match.
    ///
    /// That is the first pattern that matches the path, or else the one that matches its nearest
    /// ancestor. A match of an ancestor also wins over a match of the path itself if its pattern
    /// comes earlier and has more segments. Otherwise adding `/**` after
    /// `/invoices/{id}=invoice/{id}` would let the token of any resource write `/invoices/42/x`.
    fn owner(&self, path: &Path) -> Option<(usize, Match)> {
        let each = || self.protect.iter().enumerate();
        let mut exact = each().map(|(at, pattern)| (at, pattern.matches(path)));
        let exact = exact.find(|(_, found)| *found != Match::No);
        let counts = |at: usize| match &exact {
            Some((of, _)) => at < *of && self.protect[at].depth() > self.protect[*of].depth(),
            None => true,
        };
        let covered = each().filter(|(at, _)| counts(*at));
        let covered = covered.map(|(at, pattern)| (at, pattern.covers(path)));
        let covered = covered.filter(|(_, found)| *found != Match::No);
        // The pattern with the most segments matches the nearest ancestor. On a tie, the first
        // wins.
        let nearest = covered.min_by_key(|(at, _)| std::cmp::Reverse(self.protect[*at].depth()));
        nearest.or(exact)
    }

    /// Whether a write to `path` could change a path below it that needs another token. `owner` is
    /// the index of the pattern that applies to `path`, and `protection` is what that pattern
    /// demands.
    fn below(&self, path: &Path, owner: Option<usize>, protection: &Protection) -> bool {
        // If the owner ends in `**`, it matches every path below too, so later patterns are
        // ignored.
        let last = owner.filter(|at| self.protect[*at].takes_the_rest());
        let looked_at = self.protect.iter().enumerate().take(last.unwrap_or(self.protect.len()));
        // Also ignore a later `**` pattern with fewer segments than the owner. By the rule in
        // `owner`, the paths below stay with the owner.
        let yields = |at: usize, pattern: &Pattern| {
            let behind = owner.filter(|of| at > *of && pattern.takes_the_rest());
            behind.is_some_and(|of| pattern.depth() < self.protect[of].depth())
        };
        let looked_at = looked_at.filter(|(at, pattern)| !yields(*at, pattern));
        looked_at.filter(|(at, _)| Some(*at) != owner).any(|(_, pattern)| {
            match (pattern.reaches_below(path), protection) {
                (Reach::No, _) | (Reach::Any, Protection::Any | Protection::By(_)) => false,
                (Reach::Of(resource), Protection::By(own)) => resource != *own,
                _ => true,
            }
        })
    }
}

/// Parses a path, and refuses one that the upstream might interpret differently.
fn read(path: &str) -> Result<Path, Problem> {
    Path::read(path).map_err(|why| {
        let detail = format!(
            "the write is refused because the proxy and the upstream could interpret its path \
             differently: {why}"
        );
        Problem::new(Code::AmbiguousPath, detail)
    })
}

/// The path of a `Destination`, which may be a full URL.
fn path_of(destination: &HeaderValue) -> Result<String, Problem> {
    let uri = Uri::try_from(destination.as_bytes());
    match uri {
        Ok(uri) if uri.path().starts_with('/') => Ok(uri.path().to_owned()),
        _ => Err(Problem::invalid("Destination", "the Destination header must be a URL or a path")),
    }
}

/// Refuses a write whose token is for another resource than `protection` demands.
fn check(protection: &Protection, fencing: &Fencing, head: &Parts) -> Result<(), Problem> {
    let wrong =
        |detail| Err(Problem::about(Code::WrongResource, &fencing.resource, fencing.token, detail));
    match protection {
        Protection::None | Protection::Any => Ok(()),
        Protection::By(resource) if *resource == fencing.resource => Ok(()),
        Protection::By(resource) => wrong(format!(
            "under the proxy's --protect patterns, this path belongs to {resource}, not to {}, \
             the resource in the Fencing-Resource header",
            fencing.resource
        )),
        Protection::Many => wrong(several(head)),
    }
}

fn several(head: &Parts) -> String {
    format!(
        "the write is refused because it could also change the paths below its target, which \
         belong to other resources (--protect): change those paths one by one, each with its own \
         token. If {method} here only creates something new, start the proxy with --makes-only \
         '{method} {path}'",
        method = head.method,
        path = head.uri.path()
    )
}

fn shared() -> Problem {
    Problem::new(
        Code::SharedToken,
        "the write has Fencing-Mode: shared, but a shared grant is only for reading: acquire the \
         lock in exclusive mode and send that token",
    )
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
