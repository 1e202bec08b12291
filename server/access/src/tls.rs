//! TLS for the API: the node's own certificate, and the certificates of its clients (mTLS).
//!
//! [`Tls`] holds the contents of the certificate, key and client CA files, and is reloaded when
//! they change. If a reload is rejected, for example because the certificate has expired, the
//! previous contents stay in use.
//!
//! [`Channel`] describes one accepted connection. A connection can outlive the CA that signed its
//! client's certificate. So the connection remembers that CA, called its *anchor*, and the
//! certificate is verified again after each reload.

mod names;

use crate::caller::{Denied, unauthenticated};
use crate::x509::{self, Link};
use leasehold_util::reload::Reloaded;
use leasehold_util::tls::{self, Stream};
use leasehold_util::{file, pem, secret};
use leasehold_wire::api::{Concern, Severity, Time};
use names::Names;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};
use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::net::TcpStream;

/// A certificate's expiry is reported in the last fifth of its lifetime, but at most this long in
/// advance.
const WARNING_MS: u64 = 14 * 86_400_000;
const OTHER_CA: &str =
    "the new certificate is from another CA: clients that do not trust that CA cannot connect";

/// The system's wall clock, in Unix milliseconds. Issuers date certificates and JWTs by the wall
/// clock, so no other clock can be compared with their times.
pub(crate) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}

/// The loaded contents of a node's TLS files.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ServerConfig>,
    client_cas: Vec<ClientCa>,
    certificate: PathBuf,
    /// The certificates of the node's chain that clients use, ordered by expiry, earliest first.
    links: Vec<Link>,
    chain: Vec<CertificateDer<'static>>,
    /// The name and key id of the CA that signed the node's certificate.
    issuer: String,
    names: Names,
    /// A defect for which some clients reject the chain, but not all, such as a certificate without
    /// a DNS name or IP address.
    flaw: Option<String>,
    /// The period in which the whole chain is valid, in Unix milliseconds.
    pub(crate) validity: Range<u64>,
}

impl Tls {
    /// Loads the files, and reloads them whenever they change. A reload is rejected if the new
    /// certificate has none of the old names, or has a defect that the old one did not have.
    pub fn follow(
        certificate: PathBuf,
        key: PathBuf,
        client_ca: Option<PathBuf>,
    ) -> Result<Arc<Reloaded<Self>>, String> {
        let paths = [&certificate, &key].into_iter().chain(&client_ca).cloned().collect();
        let in_force = RefCell::new(None::<Self>);
        Reloaded::start(paths, move || {
            let mut tls = Self::load(&certificate, &key, client_ca.as_deref())?;
            tls.check_flaw(in_force.borrow().as_ref())?;
            if let Some(old) = in_force.borrow().as_ref() {
                tls.names
                    .take_over_from(&old.names)
                    .map_err(|why| file::wrong(&certificate, why))?;
                // A new CA is only logged, and not listed by `leasehold attention`. A node cannot
                // know which CAs its clients trust, and some systems change their CA every day.
                if tls.issuer != old.issuer {
                    tracing::warn!(old = old.issuer, new = tls.issuer, "{OTHER_CA}");
                }
            }
            in_force.replace(Some(tls.clone()));
            Ok(tls)
        })
    }

    /// The DNS names and IP addresses of the first certificate in a file.
    pub fn host_names(certificate: &Path) -> Result<Vec<String>, String> {
        let chain = pem::certificates(certificate)?;
        let leaf = x509::parse(&chain[0]).map_err(|why| file::wrong(certificate, why))?;
        Ok(x509::host_names(&leaf))
    }

    fn load(certificate: &Path, key: &Path, client_ca: Option<&Path>) -> Result<Self, String> {
        let pair = pem::certified_key(certificate, key)?;
        let chain = pair.cert.clone();
        let (links, flaw) = x509::check_server_chain(&pair.cert, now_ms())
            .map_err(|why| file::wrong(certificate, why))?;
        let leaf = x509::parse(&chain[0])?;
        let (names, issuer) = (Names::of(&leaf), x509::issuer(&leaf));
        let start = links.iter().map(|link| link.validity.start).max().unwrap_or_default();
        let validity = start..links[0].validity.end;
        let mut client_cas = Vec::new();
        let mut clients = WebPkiClientVerifier::no_client_auth();
        if let Some(path) = client_ca {
            let all = pem::ca_certificates(path)?;
            for root in &all.roots {
                client_cas.push(ClientCa::new(root, path)?);
            }
            clients = verifier(all, path)?;
        }
        let config = tls::server_builder()
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        let certificate = certificate.to_owned();
        let config = Arc::new(config);
        Ok(Self { config, client_cas, certificate, links, chain, issuer, names, flaw, validity })
    }

    /// Fails if a reload would replace a chain without a flaw by one with a flaw, because clients
    /// that work now might be locked out. In all other cases, such as at the start, a flaw is only
    /// logged, since the clients may accept it.
    fn check_flaw(&self, in_force: Option<&Self>) -> Result<(), String> {
        let Some(why) = self.flaw.as_ref().map(|why| file::wrong(&self.certificate, why)) else {
            return Ok(());
        };
        if in_force.is_some_and(|old| old.chain != self.chain && old.flaw.is_none()) {
            return Err(why);
        }
        tracing::warn!(why, "some clients will reject the node's TLS certificate");
        Ok(())
    }

    pub(crate) fn has_client_ca(&self) -> bool {
        !self.client_cas.is_empty()
    }

    /// Whether `--tls-client-ca` lists the CA of a [`ClientCertificate::anchor`].
    pub(crate) fn trusts(&self, anchor: &[u8; 32]) -> bool {
        self.client_cas.iter().any(|ca| ca.anchor == *anchor)
    }

    /// Reports the first certificate of the chain that has expired or expires soon, if there is
    /// one.
    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        self.links.iter().find_map(|link| self.concern_for(link))
    }

    /// Reports the names that an earlier certificate covered and this one does not, if there are
    /// any.
    pub(crate) fn lost_names(&self) -> Option<Concern<'static>> {
        let count = self.names.lost.len() as u64;
        (count > 0).then(|| {
            let finding = format!(
                "The certificate in {} no longer covers {}, so new connections to those names \
                 fail.",
                self.certificate.display(),
                self.names.lost.join(", ")
            );
            let advice = "Have it issued with them, or restart the node if they are no longer \
                used.";
            Concern::new(Severity::Warning, "certificate_names_lost", finding, count, 0)
                .advise(advice)
        })
    }

    fn concern_for(&self, link: &Link) -> Option<Concern<'static>> {
        let Range { start, end } = link.validity;
        let (value, threshold) = (end.saturating_sub(now_ms()), WARNING_MS.min((end - start) / 5));
        let (severity, verb) = if value == 0 {
            (Severity::Critical, "expired")
        } else {
            (Severity::Warning, "expires")
        };
        let (label, path, end) = (&link.label, self.certificate.display(), Time(end));
        let finding = format!("The {label} in {path} {verb} at {end}.");
        let advice = "Replace the file: the node reloads it.";
        (value < threshold).then(|| {
            Concern::new(severity, "certificate_expires", finding, value, threshold).advise(advice)
        })
    }
}

/// One CA of `--tls-client-ca`, with a verifier that trusts only this CA. The handshake does not
/// tell which CA accepted a client's chain, so these verifiers are tried one by one to find out.
#[derive(Debug, Clone)]
struct ClientCa {
    /// A hash of the CA's subject and public key.
    anchor: [u8; 32],
    verifier: Arc<dyn ClientCertVerifier>,
}

impl ClientCa {
    fn new(root: &TrustAnchor<'static>, path: &Path) -> Result<Self, String> {
        let subject = secret::sha256(&root.subject);
        let key = secret::sha256(&root.subject_public_key_info);
        let anchor = secret::sha256(&[subject, key].concat());
        let alone = RootCertStore { roots: vec![root.clone()] };
        Ok(Self { anchor, verifier: verifier(alone, path)? })
    }

    fn accepts(&self, chain: &[CertificateDer<'_>], at_ms: u64) -> bool {
        let at = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
        self.verifier.verify_client_cert(&chain[0], &chain[1..], at).is_ok()
    }
}

/// Builds a verifier of client certificates. It also admits clients without a certificate, because
/// they may authenticate with a secret or a JWT.
fn verifier(roots: RootCertStore, path: &Path) -> Result<Arc<dyn ClientCertVerifier>, String> {
    WebPkiClientVerifier::builder_with_provider(roots.into(), tls::provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| file::wrong(path, error))
}

/// Whether a connection uses TLS, and the certificate that its client has shown.
#[derive(Debug, Default)]
pub struct Channel {
    pub(crate) is_tls: bool,
    pub(crate) certificate: Option<ClientCertificate>,
}

impl Channel {
    /// Performs the TLS handshake, if the node has a certificate and the client begins one. A
    /// plaintext connection is accepted too, so that its client can get an HTTP error that tells it
    /// to use HTTPS.
    pub async fn accept(
        socket: TcpStream,
        tls: Option<&Reloaded<Tls>>,
    ) -> io::Result<(Stream, Channel)> {
        let Some(tls) = tls else { return Ok((Stream::Plain(socket), Channel::default())) };
        let version = tls.version();
        let files = tls.get();
        let stream = Stream::accept(socket, Arc::clone(&files.config)).await?;
        let chain = stream.tls().and_then(|tls| tls.peer_certificates());
        let certificate = chain.and_then(|chain| ClientCertificate::read(chain, &files, version));
        let channel = Channel { is_tls: stream.tls().is_some(), certificate };
        Ok((stream, channel))
    }

    /// Whether the connection is encrypted.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Whether the client has shown a certificate.
    pub fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }
}

/// The certificate that the client of a connection has shown in the handshake.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    /// The names by which its credential is looked up, in that order.
    pub(crate) names: Vec<String>,
    /// The DNS names among `names`. They also match a credential's name in another case.
    pub(crate) dns_names: Vec<String>,
    /// The earliest expiry in its chain, in Unix milliseconds.
    pub(crate) until_ms: u64,
    /// Identifies the CA that signed it, by a hash of the CA's subject and public key. So it stays
    /// the same when the CA's own certificate is renewed.
    pub(crate) anchor: [u8; 32],
    chain: Vec<CertificateDer<'static>>,
    /// The version of the TLS files under which the chain was last verified. Each reload raises
    /// that version.
    accepted_by: AtomicU64,
}

impl ClientCertificate {
    /// Reads a chain that a handshake with `tls` has accepted.
    fn read(chain: &[CertificateDer<'static>], tls: &Tls, version: u64) -> Option<Self> {
        let leaf = x509::parse(chain.first()?).ok()?;
        let names = x509::client_names(&leaf)?;
        let dns_names =
            x509::host_names(&leaf).into_iter().filter(|it| names.contains(it)).collect();
        let issuers = chain[1..].iter().filter_map(|der| x509::parse(der).ok());
        let ends: Vec<u64> = issuers.chain([leaf]).map(|one| x509::validity(&one).end).collect();
        let earliest = ends.iter().copied().min()?;
        // Round down, because the verifier compares whole seconds.
        let now = now_ms() / 1_000 * 1_000;
        // Find the CA that accepts the chain. With only one CA and no expired certificate, the
        // handshake has already shown that, which saves a second verification.
        let ca = match tls.client_cas.as_slice() {
            [only] if earliest >= now => Some(only),
            all => all.iter().find(|ca| ca.accepts(chain, now)),
        };
        let (anchor, until_ms) = match ca {
            // A client may send spare certificates that have expired. The chain was accepted
            // without them, so they do not count.
            Some(ca) => (ca.anchor, ends.into_iter().filter(|end| *end >= now).min()?),
            // No CA accepts the chain now. That can happen because a resumed TLS session is not
            // verified again, so its chain may have expired. Treat the certificate as expired.
            None => ([0; 32], earliest.min(now)),
        };
        Some(Self {
            names,
            dns_names,
            until_ms,
            anchor,
            chain: chain.to_vec(),
            accepted_by: version.into(),
        })
    }

    /// Verifies the chain again if the TLS files were reloaded since the last check, because its CA
    /// may have been removed while the connection was open.
    pub(crate) fn check(&self, tls: &Reloaded<Tls>) -> Result<(), Denied> {
        let version = tls.version();
        if self.accepted_by.load(Relaxed) == version {
            return Ok(());
        }
        let files = tls.get();
        // Finding the CA is not enough, because its new certificate may have name constraints that
        // exclude this client.
        let mut same = files.client_cas.iter().filter(|ca| ca.anchor == self.anchor);
        if !same.any(|ca| ca.accepts(&self.chain, now_ms())) {
            let why = "--tls-client-ca no longer accepts the client certificate: its CA was \
                removed or changed, or its chain has expired";
            return Err(unauthenticated("certificate", why));
        }
        self.accepted_by.store(version, Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
