//! An issuer's public keys, and `ring` as the verifier of `jsonwebtoken`.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;

/// A token without a key id is tried against each.
const KEYS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The key fixes it, whatever a token says.
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
}

#[derive(Deserialize)]
struct Set {
    keys: Vec<Jwk>,
}

/// The type of `jsonwebtoken` refuses a whole set for one key of an unknown kind.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// The signing keys for RS256 and ES256 in a key set, at least one.
pub(super) fn read_keys(text: &str) -> Result<Vec<Key>, String> {
    let _ = RING.install_default();
    let set: Set = serde_json::from_str(text)
        .map_err(|_| r#"this is no JSON web key set, like {"keys": [...]}"#.to_owned())?;
    let signing =
        set.keys.into_iter().filter(|jwk| jwk.r#use.as_deref().is_none_or(|it| it == "sig"));
    let keys = signing.filter_map(|Jwk { kid, alg, kty, crv, n, e, x, y, .. }| {
        let (algorithm, key) = match (&*kty, &*crv, alg.as_deref()) {
            ("RSA", _, None | Some("RS256")) => {
                (Algorithm::RS256, DecodingKey::from_rsa_components(&n, &e))
            }
            ("EC", "P-256", None | Some("ES256")) => {
                (Algorithm::ES256, DecodingKey::from_ec_components(&x, &y))
            }
            _ => return None,
        };
        Some(Key { id: kid, algorithm, key: key.ok()? })
    });
    match keys.collect::<Vec<_>>() {
        keys if (1..=KEYS_MAX).contains(&keys.len()) => Ok(keys),
        keys => Err(format!(
            "the set has {} keys for RS256 or ES256, and needs 1 to {KEYS_MAX}",
            keys.len()
        )),
    }
}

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
        let verified = match (self.0, self.1.kind()) {
            (Algorithm::RS256, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some issuers write the modulus with a leading zero.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: &**e }.verify(
                    &RSA_PKCS1_2048_8192_SHA256,
                    message,
                    signature,
                )
            }
            (Algorithm::ES256, DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            _ => Err(ring::error::Unspecified),
        };
        verified.map_err(|_| signature::Error::new())
    }
}
