//! Parses an issuer's public keys from a JSON Web Key Set (JWKS), and verifies signatures with
//! them.
//!
//! The crate `jsonwebtoken` leaves cryptography to a pluggable provider. This file implements that
//! provider with `ring`, the library that the rest of the server uses.

use jsonwebtoken::Algorithm::{
    self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512,
};
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{DecodingKey, DecodingKeyKind};
use leasehold_util::secret;
use ring::signature::{self as schemes, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug)]
pub(crate) struct Key {
    /// The key's `kid`, by which the header of a JWT refers to it.
    pub(crate) id: Option<String>,
    /// The algorithms that this key may verify. They follow from the key alone, so a forged JWT
    /// cannot choose another algorithm in its header.
    pub(crate) algorithms: Vec<Algorithm>,
    pub(crate) key: DecodingKey,
    /// A hash of the issuer's URL and the key material. It identifies the key better than `id`,
    /// which an issuer may reuse for another key.
    pub(crate) fingerprint: [u8; 32],
}

/// A key set with unparsed keys. The type that `jsonwebtoken` has for this would reject a whole set
/// because of one key of an unknown kind.
#[derive(Deserialize)]
struct Set {
    keys: Vec<Value>,
}

/// Parses a key set, and returns its signing keys, which may be none. Keys for other purposes or
/// with unsupported algorithms are skipped.
pub(crate) fn read_keys(issuer: &str, text: &str) -> Result<Vec<Key>, String> {
    // The provider must be installed before a key is used. Only the first call installs it.
    let _ = RING.install_default();
    let set: Set = serde_json::from_str(text)
        .map_err(|_| r#"this is not a JWKS, like {"keys": [...]}"#.to_owned())?;
    Ok(set.keys.iter().filter_map(|jwk| read_key(issuer, jwk)).collect())
}

fn read_key(issuer: &str, jwk: &Value) -> Option<Key> {
    // SPIFFE marks its signing keys with `jwt-svid` instead of `sig`.
    if !matches!(jwk["use"].as_str(), None | Some("sig" | "jwt-svid")) {
        return None;
    }
    // Some issuers pad their Base64, which the decoder would reject.
    let number = |name| jwk[name].as_str().unwrap_or_default().trim_end_matches('=');
    let [n, e, x, y] = ["n", "e", "x", "y"].map(number);
    let (mut algorithms, key) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => {
            (vec![RS256, RS384, RS512, PS256, PS384, PS512], DecodingKey::from_rsa_components(n, e))
        }
        ("EC", Some("P-256")) => (vec![ES256], DecodingKey::from_ec_components(x, y)),
        ("EC", Some("P-384")) => (vec![ES384], DecodingKey::from_ec_components(x, y)),
        ("OKP", Some("Ed25519")) => (vec![EdDSA], DecodingKey::from_ed_components(x)),
        _ => return None,
    };
    if let Some(named) = jwk["alg"].as_str() {
        algorithms = vec![named.parse().ok().filter(|it| algorithms.contains(it))?];
    }
    Some(Key {
        id: jwk["kid"].as_str().map(str::to_owned),
        algorithms,
        key: key.ok()?,
        fingerprint: secret::sha256(json!([issuer, n, e, x, y]).to_string().as_bytes()),
    })
}

/// The cryptography provider for `jsonwebtoken`. It only verifies, because a node signs no JWTs.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct Verifier(Algorithm, DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some issuers write the modulus with a leading zero byte, which `ring` would
                // reject.
                let key = RsaPublicKeyComponents { n: n.strip_prefix(&[0]).unwrap_or(n), e: &**e };
                key.verify(rsa_scheme(self.0)?, message, signature)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                UnparsedPublicKey::new(curve_scheme(self.0)?, point).verify(message, signature)
            }
        };
        verified.map_err(|_| signature::Error::new())
    }
}

fn rsa_scheme(algorithm: Algorithm) -> signature::Result<&'static schemes::RsaParameters> {
    match algorithm {
        RS256 => Ok(&schemes::RSA_PKCS1_2048_8192_SHA256),
        RS384 => Ok(&schemes::RSA_PKCS1_2048_8192_SHA384),
        RS512 => Ok(&schemes::RSA_PKCS1_2048_8192_SHA512),
        PS256 => Ok(&schemes::RSA_PSS_2048_8192_SHA256),
        PS384 => Ok(&schemes::RSA_PSS_2048_8192_SHA384),
        PS512 => Ok(&schemes::RSA_PSS_2048_8192_SHA512),
        _ => Err(signature::Error::new()),
    }
}

fn curve_scheme(
    algorithm: Algorithm,
) -> signature::Result<&'static dyn schemes::VerificationAlgorithm> {
    match algorithm {
        ES256 => Ok(&schemes::ECDSA_P256_SHA256_FIXED),
        ES384 => Ok(&schemes::ECDSA_P384_SHA384_FIXED),
        EdDSA => Ok(&schemes::ED25519),
        _ => Err(signature::Error::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusual_sets_are_read() {
        let count =
            |keys: Value| read_keys("i", &json!({ "keys": keys }).to_string()).map(|it| it.len());
        let odd = json!({"kty": "RSA", "n": "AQ==", "e": "AQAB", "crv": null, "kid": null, "use": "jwt-svid"});
        assert_eq!(count(json!(vec![odd; 33])), Ok(33));
        let for_encryption = json!({"kty": "RSA", "n": "AQ", "e": "AQAB", "use": "enc"});
        let symmetric = json!({"kty": "RSA", "n": "AQ", "e": "AQAB", "alg": "HS256"});
        assert_eq!(count(json!([for_encryption, symmetric, null])), Ok(0));
        assert!(count(json!(null)).is_err());
    }
}
