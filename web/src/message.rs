//! HTTP messages, from the browser to the dashboard and from the dashboard to the API.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use leasehold_wire::api::{Problem, Time};

/// The API, as the person at the browser may use it.
pub trait Api {
    /// Answers within the request's `leasehold-timeout-ms`.
    fn call(&self, request: Request) -> LocalBoxFuture<'_, Response>;
    /// What the pages call the cluster.
    fn cluster_name(&self) -> String;
    /// The ids of the other members, each with the URL of its dashboard.
    fn other_nodes(&self) -> Vec<(u64, String)>;
    /// The wall clock.
    fn now(&self) -> Time;
    /// `None` unless the node has an OIDC provider.
    fn single_sign_on(&self) -> Option<&dyn SingleSignOn> {
        None
    }
}

/// Where the browser goes on to, and the `Set-Cookie` values that it gets.
pub type SignInStep = Result<(String, Vec<String>), Box<Problem<'static>>>;

/// A sign-in through an OIDC provider, for the person at the browser.
pub trait SingleSignOn {
    /// The address that the provider must have on record.
    fn redirect_url(&self) -> String;
    /// Leads to the provider.
    fn begin<'a>(&'a self, next: &'a str) -> LocalBoxFuture<'a, SignInStep>;
    /// Takes the provider's code or its error, and leads to the `next` of the beginning.
    fn finish<'a>(
        &'a self,
        state: &'a str,
        code: Result<&'a str, &'a str>,
    ) -> LocalBoxFuture<'a, SignInStep>;
}

/// A whole request.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// In upper case.
    pub method: String,
    /// Percent-encoded, from the root.
    pub path: String,
    /// Percent-encoded, without the `?`.
    pub query: String,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    /// Empty if there is none.
    pub body: Bytes,
}

impl Request {
    /// The name of the page or asset.
    pub(crate) fn page(&self) -> &str {
        self.path.strip_prefix("/ui/").unwrap_or(&self.path)
    }
}

/// A whole response.
#[derive(Debug, Clone)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    /// Empty if there is none.
    pub body: Bytes,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Self {
        Self { status, headers: Vec::new(), body: body.into() }.with("content-type", content_type)
    }

    pub(crate) fn redirect(to: impl ToString) -> Self {
        Self::new(303, "text/plain", "").with("location", to)
    }

    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }
}

/// The first value of `name` among headers or fields.
pub(crate) fn find<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}
