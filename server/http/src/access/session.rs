//! The sessions of the dashboard. A signed cookie holds all of one, so every node can read it.

use actix_web::http::header::{COOKIE, HeaderMap, HeaderValue};
use leasehold_core::ClusterId;
use leasehold_util::secret;
use ring::hmac;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Session {
    pub(super) credential: String,
    /// The sign-outs of the credential when the session began. The next one ends it.
    pub(super) sign_outs: u64,
    pub(super) used_ms: u64,
    pub(super) until_ms: u64,
    /// The browser reaches the dashboard by https.
    pub(super) is_secure: bool,
}

/// Browsers share cookies among the ports of a host, so each cluster has a name of its own.
pub(super) fn cookie_name(cluster: Option<ClusterId>) -> String {
    format!("leasehold-{:.8}", cluster.map(|id| id.to_string()).unwrap_or_default())
}

/// Without a `Path` it is for the folder of the pages, below any prefix of a proxy.
pub(super) fn set_cookie(name: &str, value: &str, more: &str) -> HeaderValue {
    let mut header = HeaderValue::try_from(format!("{name}={value}; HttpOnly; SameSite=Lax{more}"))
        .expect("an id has only visible ASCII");
    header.set_sensitive(true);
    header
}

pub(super) fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let pairs =
        headers.get_all(COOKIE).flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(other, _)| *other == name).map(|(_, value)| value)
}

impl Session {
    pub(super) fn write(&self, name: &str, key: &hmac::Key) -> HeaderValue {
        let Self { credential, sign_outs, used_ms, until_ms, is_secure } = self;
        let text = format!("{credential}.{sign_outs}.{used_ms}.{until_ms}.{is_secure}");
        let tag = secret::to_hex(hmac::sign(key, format!("{name}={text}").as_bytes()).as_ref());
        set_cookie(name, &format!("{text}.{tag}"), if *is_secure { "; Secure" } else { "" })
    }

    /// `None` unless one of `keys` has signed it.
    pub(super) fn read(name: &str, value: &str, keys: &[hmac::Key]) -> Option<Self> {
        let (text, tag) = value.rsplit_once('.')?;
        let (signed, tag) = (format!("{name}={text}"), secret::from_hex::<32>(tag)?);
        keys.iter().find(|key| hmac::verify(key, signed.as_bytes(), &tag).is_ok())?;
        let mut fields = text.split('.');
        Some(Self {
            credential: fields.next()?.to_owned(),
            sign_outs: fields.next()?.parse().ok()?,
            used_ms: fields.next()?.parse().ok()?,
            until_ms: fields.next()?.parse().ok()?,
            is_secure: fields.next()?.parse().ok()?,
        })
    }
}
