//! Cookies that every node with the cluster key can verify.

use super::Browser;
use leasehold_core::ClusterId;
use leasehold_node::ClusterKeys;
use leasehold_util::secret;
use ring::hmac;
use std::sync::Arc;

/// The signature covers the name, so one cookie never passes for another.
pub(crate) struct Cookie<'a> {
    name: String,
    shared: Option<Arc<ClusterKeys>>,
    own: &'a hmac::Key,
}

impl<'a> Cookie<'a> {
    /// Browsers share cookies among the ports of a host, so each cluster has names of its own.
    pub(crate) fn new(
        cluster: Option<ClusterId>,
        suffix: &str,
        shared: Option<Arc<ClusterKeys>>,
        own: &'a hmac::Key,
    ) -> Self {
        let cluster = cluster.map(|id| id.to_string()).unwrap_or_default();
        Self { name: format!("leasehold-{cluster:.8}{suffix}"), shared, own }
    }

    /// The `Set-Cookie` for a text of visible ASCII.
    pub(crate) fn set(&self, text: &str, is_secure: bool) -> String {
        let tag = hmac::sign(&self.keys()[0], format!("{}={text}", self.name).as_bytes());
        let value = format!("{text}.{}", secret::to_hex(tag.as_ref()));
        self.header(&value, if is_secure { "; Secure" } else { "" })
    }

    pub(crate) fn remove(&self) -> String {
        self.header("", "; Max-Age=0")
    }

    /// Its value, not verified yet.
    pub(crate) fn find<'b>(&self, browser: &'b Browser) -> Option<&'b str> {
        let pairs = browser.cookies.split(|byte| *byte == b';');
        let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.name).map(|(_, value)| value)
    }

    /// The text in a value, if one of the keys has signed it.
    pub(crate) fn verify<'v>(&self, value: &'v str) -> Option<&'v str> {
        let (text, tag) = value.rsplit_once('.')?;
        let tag = secret::from_hex::<32>(tag)?;
        let signed = format!("{}={text}", self.name);
        self.keys()
            .iter()
            .any(|key| hmac::verify(key, signed.as_bytes(), &tag).is_ok())
            .then_some(text)
    }

    fn keys(&self) -> &[hmac::Key] {
        self.shared.as_ref().map_or(std::slice::from_ref(self.own), |keys| keys.cookie_keys())
    }

    /// Without a `Path` it is for the folder of the pages, below any prefix of a proxy.
    fn header(&self, value: &str, more: &str) -> String {
        format!("{}={value}; HttpOnly; SameSite=Lax{more}", self.name)
    }
}
