//! The dashboard's sessions, and single sign-on with OIDC.

mod cookie;
pub(crate) mod provider;
mod session;
pub(crate) mod sso;

/// What a browser tells of itself.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "it holds cookies")]
#[non_exhaustive]
pub struct Browser {
    /// Its cookies, separated by semicolons.
    pub cookies: Vec<u8>,
    /// The host name and port at which it has asked.
    pub host: String,
    /// Whether it has come by https, if a proxy says so.
    pub is_https_by_proxy: Option<bool>,
}
