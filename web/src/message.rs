//! The interface between the dashboard and the server that embeds it.
//!
//! The same `Request` and `Response` carry the messages from the browser to the dashboard, and from
//! the dashboard to the API. The server implements `Api`, through which the dashboard gets all of
//! its data and the time.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use leasehold_wire::api::{Problem, Time};

/// The service's API, called with the rights of the person at the browser.
pub trait Api {
    /// Sends a request to the API, which answers within the time in the request's header
    /// `leasehold-timeout-ms`.
    fn call(&self, request: Request) -> LocalBoxFuture<'_, Response>;
    /// The name of the cluster, which pages show in their title.
    fn cluster_name(&self) -> String;
    /// The ids of the other members, each with the URL of its dashboard.
    fn other_nodes(&self) -> Vec<(u64, String)>;
    /// The wall clock.
    fn now(&self) -> Time;
    /// Whether the node serves HTTPS, which the addresses in example commands must then say.
    fn serves_tls(&self) -> bool {
        false
    }
    /// The sign-in through the node's OIDC provider, or `None` if the node has no provider.
    fn single_sign_on(&self) -> Option<&dyn SingleSignOn> {
        None
    }
}

/// The result of one step of single sign-on: the address to which the browser is redirected, and
/// the `Set-Cookie` values that it gets.
pub type SignInStep = Result<(String, Vec<String>), Box<Problem<'static>>>;

/// A sign-in through an OIDC provider, for the person at the browser.
pub trait SingleSignOn {
    /// The redirect URI that must be registered with the provider.
    fn redirect_url(&self) -> String;
    /// Starts a sign-in with a redirect to the provider. `next` is the page to show afterwards.
    fn begin<'a>(&'a self, next: &'a str) -> LocalBoxFuture<'a, SignInStep>;
    /// Completes a sign-in when the provider sends the browser back with an authorisation code or
    /// an error. It returns the `next` that was given to `begin`.
    fn finish<'a>(
        &'a self,
        state: &'a str,
        code: Result<&'a str, &'a str>,
    ) -> LocalBoxFuture<'a, SignInStep>;
}

/// An HTTP request whose body has been read completely.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The HTTP method, in upper case.
    pub method: String,
    /// The absolute path, percent-encoded.
    pub path: String,
    /// The query, percent-encoded and without the `?`.
    pub query: String,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, which is empty if the request has none.
    pub body: Bytes,
}

impl Request {
    /// The name of the page or asset.
    pub(crate) fn page(&self) -> &str {
        self.path.strip_prefix("/ui/").unwrap_or(&self.path)
    }
}

/// An HTTP response with its complete body.
#[derive(Debug, Clone)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, which is empty if the response has none.
    pub body: Bytes,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Self {
        Self { status, headers: Vec::new(), body: body.into() }.with("content-type", content_type)
    }

    pub(crate) fn redirect(to: impl ToString) -> Self {
        Self::new(303, "text/plain", "").with("location", to)
    }

    /// Adds a header.
    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }
}

/// The first value of `name` among headers or fields.
pub(crate) fn find<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}
