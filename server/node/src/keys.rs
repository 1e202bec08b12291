//! The cluster keys, and the TLS between nodes that is derived from them.
//!
//! A *cluster key* is a secret that all nodes share. HKDF turns it into an Ed25519 key pair. Both
//! ends of a connection present that as a raw public key (RFC 7250) instead of a certificate. So a
//! connection cannot fail because of a host name, an expiry date or a wrong clock.
//!
//! The key file may have several lines. A node presents the key of the first line, and accepts
//! those of all lines. That lets an operator change the key one node at a time.

use leasehold_util::reload::Reloaded;
use leasehold_util::{file, secret, tls};
use ring::{hkdf, hmac};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use std::path::Path;
use std::sync::Arc;

const PREFIX: &str = "lhk_";
/// The line of the key file that admits peers without a key, over plain TCP.
const NONE: &str = "none";
const KEYS_MAX: usize = 8;
/// The bytes that precede the seed of an Ed25519 key in the PKCS #8 encoding (RFC 8410).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The ALPN protocol name with which a node connects when it asks to be added to the cluster.
pub(crate) const JOIN: &[u8] = b"leasehold-join";

/// The content of `--cluster-key-file`.
#[derive(Debug)]
pub struct ClusterKeys {
    /// The TLS settings for calls to peers. `None` if the first line of the file is `none`, so that
    /// this node calls without TLS.
    pub(crate) client: Option<Arc<ClientConfig>>,
    pub(crate) server: Arc<ServerConfig>,
    accepted: Arc<Accepted>,
    accepts_plain: bool,
    cookies: Vec<hmac::Key>,
    fingerprints: Vec<String>,
}

impl ClusterKeys {
    /// Generates a key, as a line for the key file. The line ends with a checksum, so that a
    /// password is never accepted as a key.
    #[must_use]
    pub fn generate() -> String {
        let key = secret::random::<32>();
        format!("{PREFIX}{}{}", secret::to_hex(&key), fingerprint(&key))
    }

    /// Reads the key file, and reloads it whenever it changes. Unless `may_be_plain` is set, a file
    /// with the line `none` is refused.
    pub fn follow(path: &Path, may_be_plain: bool) -> Result<Arc<Reloaded<Self>>, String> {
        let path = path.to_owned();
        Reloaded::start(vec![path.clone()], move || {
            let keys = Self::parse(&file::text(&path)?).map_err(|why| file::wrong(&path, why))?;
            if keys.accepts_plain && !may_be_plain {
                let why = "the line `none` in the cluster key file lets anybody connect as a \
                    node: remove it on every node before you use --auth required";
                return Err(file::wrong(&path, why));
            }
            Ok(keys)
        })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let lines = (1..).zip(text.lines().map(|line| line.trim_start_matches('\u{feff}').trim()));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let lines = lines.map(|(number, line)| match line {
            NONE => Ok(None),
            _ => read_key(line).map(Some).map_err(|why| format!("line {number} {why}")),
        });
        let lines = lines.collect::<Result<Vec<_>, _>>()?;
        let keys: Vec<_> = lines.iter().flatten().collect();
        if !(1..=KEYS_MAX).contains(&keys.len()) {
            let (count, cure) = (keys.len(), "`leasehold generate cluster-key` makes one");
            return Err(format!(
                "the cluster key file has {count} keys, and must have 1 to {KEYS_MAX}: {cure}"
            ));
        }
        let pairs: Vec<_> = keys.iter().map(|key| Arc::new(key_pair(key))).collect();
        let accepted = Arc::new(Accepted(pairs.iter().map(|pair| pair.cert[0].clone()).collect()));
        let shown = || Arc::clone(&pairs[0]);

        let mut client = (tls::builder().dangerous())
            .with_custom_certificate_verifier(accepted.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(shown())));
        client.resumption = rustls::client::Resumption::disabled();
        let mut server = tls::server_builder()
            .with_client_cert_verifier(accepted.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(shown())));
        (server.send_tls13_tickets, server.alpn_protocols) = (0, vec![JOIN.to_vec()]);
        let cookie = |key: &&_| hmac::Key::new(hmac::HMAC_SHA256, &derive(key, "cookie"));
        Ok(Self {
            client: lines[0].is_some().then(|| Arc::new(client)),
            server: Arc::new(server),
            accepted,
            accepts_plain: lines.contains(&None),
            cookies: keys.iter().map(cookie).collect(),
            fingerprints: lines
                .iter()
                .map(|line| line.as_ref().map_or(NONE.to_owned(), fingerprint))
                .collect(),
        })
    }

    /// Whether a peer without a key is accepted.
    #[must_use]
    pub fn accepts_plain(&self) -> bool {
        self.accepts_plain
    }

    /// The checksum of each key, or `none`, in the order of the file. These are safe to show.
    #[must_use]
    pub fn fingerprints(&self) -> &[String] {
        &self.fingerprints
    }

    /// The keys for the dashboard's cookies. The first key signs new cookies, and all keys verify.
    #[must_use]
    pub fn cookie_keys(&self) -> &[hmac::Key] {
        &self.cookies
    }

    /// Whether the other end of a connection is accepted.
    pub(crate) fn accepts(&self, stream: &tls::Stream) -> bool {
        let Some(tls) = stream.tls() else { return self.accepts_plain };
        tls.peer_certificates()
            .and_then(<[_]>::first)
            .is_some_and(|key| self.accepted.has(key).is_ok())
    }
}

/// Parses a line of the key file. The error never quotes the line, which may be a secret.
fn read_key(line: &str) -> Result<[u8; 32], &'static str> {
    let digits = line.strip_prefix(PREFIX).ok_or(
        "is not a cluster key (a password cannot be used as a key): create a key with `leasehold \
         generate cluster-key`",
    )?;
    let bytes = secret::from_hex::<36>(digits);
    let key = bytes.and_then(|bytes| {
        let (key, sum) = bytes.split_first_chunk::<32>()?;
        secret::sha256(key).starts_with(sum).then_some(*key)
    });
    key.ok_or("is a truncated or corrupt key: copy the cluster key again")
}

/// The checksum that ends the key's line, so that an operator can compare it with the file.
fn fingerprint(key: &[u8; 32]) -> String {
    secret::to_hex(&secret::sha256(key)[..4])
}

/// Derives a separate secret for each `purpose` from a cluster key.
fn derive(key: &[u8; 32], purpose: &str) -> [u8; 32] {
    let (mut derived, info) = ([0; 32], [purpose.as_bytes()]);
    let key = hkdf::Salt::new(hkdf::HKDF_SHA256, b"leasehold cluster key 1").extract(key);
    let filled = key.expand(&info, hkdf::HKDF_SHA256).and_then(|it| it.fill(&mut derived));
    filled.map(|()| derived).expect("that is the length of the hash")
}

fn key_pair(key: &[u8; 32]) -> CertifiedKey {
    let private = PrivatePkcs8KeyDer::from([PKCS8_HEAD, &derive(key, "peer")].concat());
    let signer = rustls::crypto::ring::sign::any_eddsa_type(&private).expect("any seed is a key");
    let public = signer.public_key().expect("ring knows it").to_vec();
    CertifiedKey::new(vec![public.into()], signer)
}

/// The public keys that a peer may present. This is the TLS verifier for both ends of a connection.
#[derive(Debug)]
struct Accepted(Vec<CertificateDer<'static>>);

impl Accepted {
    fn has(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        let is_known = self.0.iter().any(|known| known.as_ref() == key.as_ref());
        is_known.then_some(()).ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// The methods that rustls's traits for client and server verifiers have in common.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = tls::provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signed, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Accepted {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.has(key).map(|()| ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for Accepted {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.has(key).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_people_save_it_and_a_slip_is_named() {
        let key = ClusterKeys::generate();
        let keys =
            ClusterKeys::parse(&format!("# new\r\nnone\r\n\r\n\u{feff} {key} \r\n")).expect("keys");
        assert!(keys.accepts_plain() && keys.client.is_none());
        let changed =
            format!("{}{}", &key[..key.len() - 1], if key.ends_with('0') { 1 } else { 0 });
        for (text, why) in [
            ("correct horse battery staple", "line 1 is not a cluster key"),
            (&format!("{key}\n{changed}"), "line 2 is a truncated or corrupt key"),
            (&key[..60], "line 1 is a truncated or corrupt key"),
            ("none", "the cluster key file has 0 keys"),
        ] {
            let error = ClusterKeys::parse(text).expect_err(text);
            assert!(error.starts_with(why) && !error.contains(&key[4..20]), "{error}");
        }
    }

    /// Nodes of two releases must derive the same keys.
    #[test]
    fn the_derivation_stays() {
        assert_eq!(
            secret::to_hex(&derive(&[7; 32], "peer")),
            "245b45af4cb96d06e3db73b30fd6f21c04c7c2b659408655f391892887995479"
        );
    }
}
