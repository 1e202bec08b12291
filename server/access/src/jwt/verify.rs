//! Verifies the signature, issuer, audience and validity period of a JWT, with the cached keys of
//! its issuer. Each refusal says which claim or setting is wrong.

use crate::caller::{Denied, quoted, unauthenticated};
use crate::jwt::issuer::Issuer;
use crate::jwt::jwk::Key;
use crate::jwt::key_set::KeySet;
use jsonwebtoken::Validation;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use leasehold_util::secret;
use serde_json::Value;

/// The limit on signature checks for one JWT. A JWT without a key id would otherwise be checked
/// against every key of a large set.
const KEYS_TRIED_MAX: usize = 64;

/// A JWT whose signature, issuer and audience are right.
pub(crate) struct Verified<'a> {
    pub(crate) issuer: &'a Issuer,
    pub(crate) claims: Value,
    /// The fingerprint of the key that has signed it.
    pub(crate) key: [u8; 32],
}

impl Verified<'_> {
    /// When the JWT expires, in Unix milliseconds.
    pub(crate) fn until_ms(&self) -> u64 {
        (self.claims["exp"].as_f64().unwrap_or_default() * 1e3) as u64
    }
}

/// Selects the key set of the issuer that a JWT names in its `iss` claim, without verifying the
/// JWT. If only one issuer is configured, that one is selected in any case, and `verify` reports a
/// mismatch.
pub(crate) fn choose<'a>(all: &'a [KeySet], jwt: &str) -> Result<&'a KeySet, Denied> {
    let claims: Value = insecure_decode_claims(jwt).unwrap_or_default();
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), |it| it);
    // One provider may be configured twice, for people and for services. Then prefer the entry
    // whose audience the JWT has.
    let named =
        all.iter().filter(|set| set.issuer.spellings().iter().any(|url| claims["iss"] == *url));
    let best = named.min_by_key(|set| !audiences.iter().any(|it| *it == set.issuer.audience));
    match (best, all) {
        (Some(set), _) | (None, [set]) => Ok(set),
        (None, []) => Err(refuse(
            "the credential is a JWT, but the node has no --jwt-issuer to verify it with",
        )),
        (None, _) => Err(refuse(format!(
            "the JWT's `iss` claim is {}, which is none of this node's issuers",
            shown(&claims["iss"])
        ))),
    }
}

/// Verifies a JWT with the keys in `set`. The error is a 401, or a 503 if the JWT's key may be so
/// new that this node has not fetched it yet.
pub(crate) fn verify<'a>(set: &'a KeySet, jwt: &str) -> Result<Verified<'a>, Denied> {
    let header = jsonwebtoken::decode_header(jwt).map_err(|_| {
        refuse("the credential is not a JWT with a signature such as RS256 or ES256")
    })?;
    let (issuer, keys) = (&set.issuer, set.keys());
    let unverified: Value = insecure_decode_claims(jwt).unwrap_or_default();
    if unverified["iss"].as_str().is_some_and(|url| !issuer.spellings().contains(&url)) {
        return Err(explain(issuer, &unverified, &ErrorKind::InvalidIssuer));
    }
    // A provider may list several applications as the audience of one JWT. The claim `azp` names
    // the application to which it was issued, and a token of another application must not be
    // accepted.
    if issuer.name == Issuer::SSO
        && unverified["azp"].as_str().is_some_and(|it| it != issuer.audience)
    {
        let party = shown(&unverified["azp"]);
        return Err(refuse(format!(
            "the JWT was issued to {party} (its `azp` claim), and not to this node's \
             --oidc-client-id"
        )));
    }
    let mut rules = Validation::new(header.alg);
    rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    rules.set_issuer(&issuer.spellings());
    rules.set_audience(&[&issuer.audience]);
    rules.validate_nbf = true;
    let fits = |key: &&Key| {
        let is_named = key.id.is_none() || header.kid.is_none() || key.id == header.kid;
        is_named && key.algorithms.contains(&header.alg)
    };
    for key in keys.iter().filter(fits).take(KEYS_TRIED_MAX) {
        match jsonwebtoken::decode(jwt, &key.key, &rules).map_err(|it| it.into_kind()) {
            Ok(data) => return Ok(Verified { issuer, claims: data.claims, key: key.fingerprint }),
            Err(ErrorKind::InvalidSignature) => {}
            Err(other) => return Err(explain(issuer, &unverified, &other)),
        }
    }
    // No key has verified the JWT. Unless it names a key that this node has, the issuer may have
    // rotated its keys, so the refusal has to wait for another fetch.
    if header.kid.is_none() || keys.iter().all(|key| key.id != header.kid) {
        let name = header.kid.as_deref().unwrap_or(jwt);
        set.confirm_missing(&keys, secret::sha256(name.as_bytes()))?;
    }
    Err(refuse(format!("the JWT's signature matches no key of {}", issuer.setting("url"))))
}

fn explain(issuer: &Issuer, claims: &Value, failure: &ErrorKind) -> Denied {
    let differs = |claim: &str, field: &str, ours: &str| {
        let (theirs, setting) = (shown(&claims[claim]), issuer.setting(field));
        refuse(format!(
            "the JWT's `{claim}` claim is {theirs}, but {setting} is `{ours}`: get a JWT with \
             that value"
        ))
    };
    match failure {
        ErrorKind::InvalidAudience => differs("aud", "audience", &issuer.audience),
        ErrorKind::InvalidIssuer => differs("iss", "url", &issuer.url),
        ErrorKind::ExpiredSignature => refuse("the JWT has expired: get a new one"),
        ErrorKind::ImmatureSignature => {
            refuse("the JWT is not valid yet: check the clocks of the issuer and this node")
        }
        _ => refuse("the JWT needs the claims `iss`, `aud`, `sub` and `exp`"),
    }
}

/// Formats a claim's value for an error message, escaped and shortened.
pub(crate) fn shown(value: &Value) -> String {
    quoted(&value.to_string().replace('"', ""))
}

fn refuse(detail: impl Into<String>) -> Denied {
    unauthenticated("jwt", detail)
}
