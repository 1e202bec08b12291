//! Signs and verifies the dashboard's cookies.
//!
//! A cookie's value is `TEXT.HMAC`. The HMAC key comes from the cluster key, which all nodes share,
//! so any node can verify a cookie without storing anything. The text is signed but not encrypted.

use super::Browser;
use leasehold_core::ClusterId;
use leasehold_node::ClusterKeys;
use leasehold_util::secret;
use ring::hmac;
use std::sync::Arc;

/// One named cookie, with the keys that sign it. The signature covers the name too, so that the
/// value of one cookie is not accepted as that of another.
pub(crate) struct Cookie<'a> {
    name: String,
    /// The keys of the whole cluster, if this node has any.
    shared: Option<Arc<ClusterKeys>>,
    /// A key of this process alone, which is used if there are no shared keys.
    own: &'a hmac::Key,
}

impl<'a> Cookie<'a> {
    /// Names the cookie after the start of the cluster id, followed by `suffix`. Browsers share
    /// cookies among all ports of a host, so two clusters on one host would otherwise overwrite
    /// each other's cookies.
    pub(crate) fn new(
        cluster: Option<ClusterId>,
        suffix: &str,
        shared: Option<Arc<ClusterKeys>>,
        own: &'a hmac::Key,
    ) -> Self {
        let cluster = cluster.map(|id| id.to_string()).unwrap_or_default();
        Self { name: format!("leasehold-{cluster:.8}{suffix}"), shared, own }
    }

    /// Signs `text`, which must be visible ASCII, and returns the value for a `Set-Cookie` header.
    pub(crate) fn set(&self, text: &str, is_secure: bool) -> String {
        let tag = hmac::sign(&self.keys()[0], format!("{}={text}", self.name).as_bytes());
        let value = format!("{text}.{}", secret::to_hex(tag.as_ref()));
        self.header(&value, if is_secure { "; Secure" } else { "" })
    }

    /// Returns the value for a `Set-Cookie` header that deletes the cookie.
    pub(crate) fn remove(&self) -> String {
        self.header("", "; Max-Age=0")
    }

    /// Finds this cookie's value among those that the browser has sent. It does not verify the
    /// value.
    pub(crate) fn find<'b>(&self, browser: &'b Browser) -> Option<&'b str> {
        let pairs = browser.cookies.split(|byte| *byte == b';');
        let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.name).map(|(_, value)| value)
    }

    /// Returns the text in `value` if any of the keys has signed it. Accepting every key lets
    /// cookies survive the rotation of the cluster key.
    pub(crate) fn verify<'v>(&self, value: &'v str) -> Option<&'v str> {
        let (text, tag) = value.rsplit_once('.')?;
        let tag = secret::from_hex::<32>(tag)?;
        let signed = format!("{}={text}", self.name);
        self.keys()
            .iter()
            .any(|key| hmac::verify(key, signed.as_bytes(), &tag).is_ok())
            .then_some(text)
    }

    /// The keys that are accepted. The first one signs.
    fn keys(&self) -> &[hmac::Key] {
        self.shared.as_ref().map_or(std::slice::from_ref(self.own), |keys| keys.cookie_keys())
    }

    /// Formats a `Set-Cookie` value. It has no `Path`, so the browser applies the cookie to the
    /// directory of the dashboard's pages, whatever path prefix a proxy has added.
    fn header(&self, value: &str, more: &str) -> String {
        format!("{}={value}; HttpOnly; SameSite=Lax{more}", self.name)
    }
}
