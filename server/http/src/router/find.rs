//! Finds the route of a request by its method and path, or builds the 404 or 405.
//!
//! It searches the route table in order, with plain string comparisons. Actix's router runs a
//! regular expression for each path with a variable, which would be a large part of the cost of a
//! lease's keep-alive. A 404 suggests the most similar route.

use super::{Gives, Route};
use actix_http::RequestHead;
use actix_web::dev::Url;
use actix_web::http::Method;
use leasehold_convert::ApiError;
use std::cmp::Reverse;

/// Which routes a listener or another source of requests can reach. The *ops* routes are the health
/// probes and the metrics, which can have an address of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serves {
    Everything,
    OnlyApi,
    OnlyOps,
    /// The routes that the dashboard's pages and other nodes can call. Event streams are excluded,
    /// because these callers need the whole response at once.
    Calls,
}

impl Serves {
    fn takes(self, route: &Route) -> bool {
        match self {
            Self::Everything => true,
            // The client libraries probe `/livez`, and know only the API's address.
            Self::OnlyApi => !route.is_ops() || route.path == "/livez",
            Self::OnlyOps => route.is_ops(),
            Self::Calls => !route.is_ops() && !route.is_dashboard() && route.gives != Gives::Events,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Found {
    /// The position of the route, or a 404 or 405.
    pub(crate) index: Result<usize, ApiError>,
    /// The variable segments of the path, such as `{id}`, in order.
    pub(crate) segments: Vec<String>,
    /// Whether the path is the dashboard's, whatever the method.
    pub(crate) is_dashboard: bool,
}

/// Finds the route of a request. A path without variables wins over one with variables, and `HEAD`
/// matches the route of `GET`.
pub(crate) fn find<'r>(
    routes: impl Iterator<Item = &'r Route> + Clone,
    serves: Serves,
    head: &RequestHead,
    wants_html: impl Fn() -> bool,
) -> Found {
    let decoded = head.uri.path().contains('%').then(|| Url::new(head.uri.clone()));
    let path = decoded.as_ref().map_or(head.uri.path(), Url::path);
    // The path `/` leads browsers to the dashboard. For a client that does not ask for HTML, it
    // does not exist.
    let exists =
        |route: &&Route| serves.takes(route) && (route.gives != Gives::Html || wants_html());
    let literal = routes.clone().filter(|route| route.path == path).find(exists);
    let matched = literal.filter(|_| !path.contains('{')).map(|route| (route, Vec::new()));
    let matched = matched.or_else(|| {
        routes.clone().filter(exists).find_map(|route| Some((route, capture(route.path, path)?)))
    });
    let Some((first, segments)) = matched else {
        return Found {
            index: Err(not_found(routes.filter(|route| serves.takes(route)), path)),
            segments: Vec::new(),
            is_dashboard: false,
        };
    };
    let wanted = if head.method == Method::HEAD { &Method::GET } else { &head.method };
    let index = routes.clone().position(|it| it.path == first.path && it.method == *wanted);
    let index = index.ok_or_else(|| {
        let at_path = routes.filter(|route| route.path == first.path);
        let mut allow: Vec<&str> = at_path.map(|route| route.method.as_str()).collect();
        if allow.contains(&"GET") {
            allow.push("HEAD");
        }
        ApiError::method_not_allowed(allow.join(", "))
    });
    Found { index, segments, is_dashboard: first.is_dashboard() }
}

/// Builds a 404 that names the route which shares the most words with the path, and says where the
/// API's reference is.
fn not_found<'r>(routes: impl Iterator<Item = &'r Route> + Clone, path: &str) -> ApiError {
    /// Only this much of the path is compared, which limits the work. It is longer than any route.
    const CHARS_MAX: usize = 100;
    let typed = format!("{path:.CHARS_MAX$}").to_ascii_lowercase();
    let current = routes.clone().filter(|route| route.path.starts_with("/v1/") || route.is_ops());
    let scored = current.map(|route| (likeness(route.path, &typed), route));
    let near = scored.filter(|(likeness, _)| *likeness > 0);
    let nearest = near.min_by_key(|(likeness, route)| (Reverse(*likeness), route.path.len()));

    let mut error = ApiError::not_found();
    let detail = error.problem.detail.to_mut();
    if path.starts_with("/v1/v1/") {
        detail.push_str(
            "; remove /v1 from the end of the server's address, because the client adds it",
        );
    } else if let Some((_, Route { method, path, .. })) = nearest {
        detail.push_str(&format!("; the nearest route is `{method} {path}`"));
    }
    if routes.clone().any(Route::is_dashboard) {
        detail.push_str("; the API's reference is at /ui/api, and as OpenAPI at /v1/openapi.json");
    }
    error
}

/// Scores how similar the `typed` path is to the route `ours`. Each word of the route scores 2 if
/// it was typed exactly, and 1 if it is a prefix of a typed word or the other way round.
fn likeness(ours: &str, typed: &str) -> usize {
    let score = |word: &str, other: &str| match word == other {
        true => 2,
        false => usize::from(word.starts_with(other) || other.starts_with(word)),
    };
    words(ours).filter_map(|word| words(typed).map(|other| score(word, other)).max()).sum()
}

fn words(path: &str) -> impl Iterator<Item = &str> {
    /// A shorter word is a version such as `v1`, or would match by chance.
    const LETTERS_MIN: usize = 3;
    let fixed = path.split('/').filter(|segment| !segment.starts_with('{'));
    let words = fixed.flat_map(|segment| segment.split(['-', '_', '.']));
    words.filter(|word| word.len() >= LETTERS_MIN)
}

/// Returns the variable segments of `path`, if it matches `pattern`. In a pattern, `{name}` matches
/// one segment, and `{name:.*}` matches the rest of the path.
fn capture(mut pattern: &str, mut path: &str) -> Option<Vec<String>> {
    let mut segments = Vec::new();
    while let Some((literal, variable)) = pattern.split_once('{') {
        path = path.strip_prefix(literal)?;
        let (name, after) = variable.split_once('}')?;
        let end = match name.ends_with(":.*") {
            true => path.len(),
            false => Some(path.find('/').unwrap_or(path.len())).filter(|end| *end > 0)?,
        };
        segments.push(path[..end].to_owned());
        (pattern, path) = (after, &path[end..]);
    }
    (pattern == path).then_some(segments)
}
