//! Verifies JSON web tokens with the issuer's last known keys.

use super::issuer::Issuer;
use super::jwk::{Key, read_keys};
use crate::caller::{Denied, quoted, unauthenticated};
use crate::failure::Fault;
use jsonwebtoken::Validation;
use jsonwebtoken::errors::ErrorKind;
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// How long a key that the issuer has withdrawn stays in use.
const FETCH_EVERY: Duration = Duration::from_secs(60);
/// Neither a failure nor a stranger's key id makes a node ask more often.
const FETCH_PAUSE: Duration = Duration::from_secs(2);
const VERIFIED_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct Tokens {
    pub(super) issuer: Issuer,
    known: RwLock<Known>,
    fetch_now: Notify,
}

#[derive(Debug, Default)]
struct Known {
    text: String,
    keys: Arc<[Key]>,
    /// The tokens that these keys have verified, by their hash.
    verified: HashMap<[u8; 32], Claims>,
    asked_at: Option<Instant>,
    failure: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Claims {
    pub(super) sub: String,
    /// In seconds.
    pub(super) exp: f64,
}

impl Tokens {
    pub(super) fn new(issuer: Issuer) -> Self {
        Self { issuer, known: RwLock::default(), fetch_now: Notify::new() }
    }

    /// Follows the issuer's keys. It never returns.
    pub(super) async fn follow(&self) {
        loop {
            let fetched = self.issuer.fetch().await.and_then(|text| Ok((read_keys(&text)?, text)));
            let is_soon = fetched.is_err() || self.issuer.keys_file().is_some();
            self.learn(fetched);
            tokio::time::sleep(FETCH_PAUSE).await;
            if !is_soon {
                let _ = tokio::time::timeout(FETCH_EVERY, self.fetch_now.notified()).await;
            }
        }
    }

    fn learn(&self, fetched: Result<(Vec<Key>, String), String>) {
        let mut known = self.known.write();
        match fetched {
            Ok((keys, text)) if text != known.text => {
                tracing::info!(keys = keys.len(), "the keys of the JWT issuer are loaded");
                *known = Known { text, keys: keys.into(), ..Known::default() };
            }
            Ok(_) => known.failure = None,
            Err(why) if known.failure.as_ref() == Some(&why) => {}
            Err(why) => {
                tracing::warn!(why, "the keys of the JWT issuer cannot be fetched");
                known.failure = Some(why);
            }
        }
        known.asked_at = Some(Instant::now());
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.known.read().failure.clone()
    }

    /// The caller checks `exp`, because a result is kept.
    pub(super) fn verify(&self, token: &str, hash: [u8; 32]) -> Result<Claims, Denied> {
        let known = self.known.read();
        if let Some(claims) = known.verified.get(&hash) {
            return Ok(claims.clone());
        }
        let (keys, asked_at) = (Arc::clone(&known.keys), known.asked_at);
        drop(known);
        let header = jsonwebtoken::decode_header(token).map_err(|_| {
            unauthenticated("jwt", "the token is no JSON web token with RS256 or ES256")
        })?;
        let mut named =
            keys.iter().filter(|key| header.kid.is_none() || key.id == header.kid).peekable();
        if named.peek().is_none() {
            self.fetch_now.notify_one();
            // The issuer may have a new key.
            if keys.is_empty() || asked_at.is_none_or(|at| at.elapsed() > 2 * FETCH_PAUSE) {
                return Err(Fault::not_ready("the keys of the JWT issuer").problem);
            }
        }
        let mut failure = ErrorKind::InvalidSignature;
        for Key { algorithm, key, .. } in named.filter(|key| key.algorithm == header.alg) {
            let mut rules = Validation::new(*algorithm);
            rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
            rules.set_issuer(&[&self.issuer.name]);
            rules.set_audience(&[&self.issuer.audience]);
            rules.validate_nbf = true;
            match jsonwebtoken::decode::<Claims>(token, key, &rules).map_err(|it| it.into_kind()) {
                Ok(data) => return Ok(self.remember(&keys, hash, data.claims)),
                Err(ErrorKind::InvalidSignature) => {}
                Err(other) => failure = other,
            }
        }
        Err(unauthenticated("jwt", self.explain(token, &failure)))
    }

    fn remember(&self, keys: &Arc<[Key]>, hash: [u8; 32], claims: Claims) -> Claims {
        let mut known = self.known.write();
        if known.verified.len() >= VERIFIED_MAX {
            known.verified.clear();
        }
        if Arc::ptr_eq(keys, &known.keys) {
            known.verified.insert(hash, claims.clone());
        }
        claims
    }

    fn explain(&self, token: &str, failure: &ErrorKind) -> String {
        let differs = |claim: &str, flag: &str, ours: &str| {
            let claims: Value =
                jsonwebtoken::dangerous::insecure_decode_claims(token).unwrap_or_default();
            let theirs = quoted(&claims[claim].to_string().replace('"', ""));
            format!(
                "the token has the `{claim}` {theirs}, and {flag} is `{ours}`: get a token for that"
            )
        };
        match failure {
            ErrorKind::InvalidAudience => differs("aud", "--jwt-audience", &self.issuer.audience),
            ErrorKind::InvalidIssuer => differs("iss", "--jwt-issuer", &self.issuer.name),
            ErrorKind::ExpiredSignature => "the token has expired: get a new one".to_owned(),
            ErrorKind::ImmatureSignature => {
                "the token is not valid yet: check the clocks".to_owned()
            }
            ErrorKind::InvalidSignature => {
                "no key of --jwt-issuer has signed the token with RS256 or ES256".to_owned()
            }
            _ => "the token needs the claims `iss`, `aud`, `sub` and `exp`".to_owned(),
        }
    }
}
