//! The dashboard's sessions, and single sign-on with OIDC.

mod cookie;
pub(crate) mod provider;
mod session;
pub(crate) mod sso;

/// What the headers of a request for a dashboard page say about the browser.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "it holds cookies")]
#[non_exhaustive]
pub struct Browser {
    /// The cookies that the browser has sent, separated by semicolons.
    pub cookies: Vec<u8>,
    /// The host name and port to which the browser has sent the request.
    pub host: String,
    /// Whether the browser used HTTPS according to `X-Forwarded-Proto`, or `None` without that
    /// header.
    pub is_https_by_proxy: Option<bool>,
}
