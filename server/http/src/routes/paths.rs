//! Finds the route of a request, whether it is direct, forwarded or made by the dashboard.
//!
//! Actix's router runs a regular expression for each path with a variable. That would be a large
//! part of the cost of a keep-alive.

use super::{Route, Serves, table};
use crate::failure::Fault;
use crate::metrics::{Metrics, RouteMetrics, UNKNOWN_ROUTE};
use crate::request::accept::{self, Gives};
use actix_web::HttpRequest;
use actix_web::dev::Url;
use actix_web::http::{Method, Uri};

/// The paths of one listener.
#[derive(Debug)]
pub(crate) struct Paths {
    endpoints: Vec<Endpoint>,
    nowhere: Endpoint,
}

impl Paths {
    pub(crate) fn new(serves: Serves, metrics: &Metrics) -> Self {
        let tables = [table::TABLE, table::PAGES].into_iter();
        let paths = tables.flat_map(|table| table.chunk_by(|a, b| a.path == b.path));
        Self::of(paths.filter(|rows| rows.iter().all(|row| serves.takes(row))), metrics)
    }

    pub(crate) fn of(paths: impl Iterator<Item = &'static [Route]>, metrics: &Metrics) -> Self {
        let endpoints = paths.map(|rows| Endpoint::new(rows, metrics)).collect();
        Self { endpoints, nowhere: Endpoint::new(&[], metrics) }
    }

    /// The endpoint of a client's request, and the variable segments of its path.
    pub(crate) fn endpoint(&self, http: &HttpRequest) -> (&Endpoint, Vec<String>) {
        self.search(http.match_info().as_str(), || accept::names_html(http.headers()))
    }

    /// The route of a request that has no connection here, and the variable segments of its path.
    pub(crate) fn find(
        &self,
        method: &Method,
        uri: &Uri,
    ) -> Result<(&'static Route, Vec<String>), Fault> {
        let (endpoint, segments) = self.search(Url::new(uri.clone()).path(), || true);
        Ok((&endpoint.routes[endpoint.route(method)?], segments))
    }

    fn search(&self, path: &str, wants_html: impl Fn() -> bool) -> (&Endpoint, Vec<String>) {
        let found = self.endpoints.iter().find_map(|endpoint| {
            let route = endpoint.routes.first()?;
            let segments = capture(route.path, path)?;
            // For a client that does not ask for HTML, such a path does not exist.
            (route.gives != Gives::Html || wants_html()).then_some((endpoint, segments))
        });
        found.unwrap_or((&self.nowhere, Vec::new()))
    }
}

/// The variable segments, if the path matches. `{name}` is one segment, and `{name:.*}` the rest.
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

/// One path with its routes. Without routes it answers 404.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) routes: &'static [Route],
    /// One for each route, then one for unmatched requests.
    pub(crate) metrics: Vec<RouteMetrics>,
}

impl Endpoint {
    fn new(routes: &'static [Route], metrics: &Metrics) -> Self {
        let names = routes.iter().map(|route| route.name).chain([UNKNOWN_ROUTE]);
        Self { routes, metrics: names.map(|name| metrics.route(name)).collect() }
    }

    /// The route for a method; `HEAD` is answered like `GET`.
    pub(crate) fn route(&self, method: &Method) -> Result<usize, Fault> {
        let wanted = if *method == Method::HEAD { &Method::GET } else { method };
        let found = self.routes.iter().position(|route| route.method == *wanted);
        found.ok_or_else(|| self.no_such_method())
    }

    fn no_such_method(&self) -> Fault {
        if self.routes.is_empty() {
            return Fault::not_found();
        }
        let mut allow: Vec<&str> = self.routes.iter().map(|route| route.method.as_str()).collect();
        if allow.contains(&"GET") {
            allow.push("HEAD");
        }
        Fault::method_not_allowed(allow.join(", "))
    }
}

#[cfg(test)]
#[path = "paths_tests.rs"]
mod tests;
