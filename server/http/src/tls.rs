//! The certificate of the listeners, and those of clients.

use crate::caller::{Denied, unauthenticated};
use leasehold_util::reload::Reloaded;
use leasehold_util::tls::{self, Stream};
use leasehold_util::{file, pem};
use leasehold_wire::{Concern, Severity, Time};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;
use tokio::net::TcpStream;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// A certificate needs attention in the last fifth of its life, and for this long at most.
const WARNING_MS: u64 = 14 * 86_400_000;

/// The system's time. Certificates and tokens are dated by their issuers, so no other clock will do.
pub(crate) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}

/// What the TLS files of a node say.
#[derive(Debug)]
pub struct Tls {
    config: Arc<ServerConfig>,
    clients: Arc<dyn ClientCertVerifier>,
    certificate: PathBuf,
    /// In milliseconds.
    pub(crate) validity: Range<u64>,
}

impl Tls {
    /// Reads the files, and follows their changes.
    pub fn follow(
        certificate: PathBuf,
        key: PathBuf,
        client_ca: Option<PathBuf>,
    ) -> Result<Arc<Reloaded<Self>>, String> {
        let paths = [&certificate, &key].into_iter().chain(&client_ca).cloned().collect();
        Reloaded::start(paths, move || {
            let pair = pem::certified_key(&certificate, &key)?;
            let parsed = Certificate::from_der(&pair.cert[0]);
            let validity = validity(&parsed.map_err(|error| file::wrong(&certificate, error))?);
            if !validity.contains(&now_ms()) {
                let [from, to, now] = [validity.start, validity.end, now_ms()].map(Time);
                let how = if now < from { "is not valid yet" } else { "has expired" };
                let cure = "renew it, or set this machine's clock";
                let why = format!(
                    "the certificate {how}: it is from {from} to {to}, and now it is {now}; {cure}"
                );
                return Err(file::wrong(&certificate, why));
            }
            let clients = match &client_ca {
                None => WebPkiClientVerifier::no_client_auth(),
                Some(path) => WebPkiClientVerifier::builder_with_provider(
                    pem::authorities(path)?.into(),
                    tls::provider(),
                )
                .allow_unauthenticated()
                .build()
                .map_err(|error| file::wrong(path, error))?,
            };
            let config = tls::server_builder()
                .with_client_cert_verifier(Arc::clone(&clients))
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
            Ok(Self {
                config: Arc::new(config),
                clients,
                certificate: certificate.clone(),
                validity,
            })
        })
    }

    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let Range { start, end } = self.validity;
        let (value, threshold) = (end.saturating_sub(now_ms()), WARNING_MS.min((end - start) / 5));
        let (severity, verb) = if value == 0 {
            (Severity::Critical, "expired")
        } else {
            (Severity::Warning, "expires")
        };
        let (path, end) = (self.certificate.display(), Time(end));
        let message = format!(
            "The certificate in {path} {verb} at {end}. Replace the file: the node reloads it."
        );
        (value < threshold)
            .then(|| Concern::new(severity, "certificate_expires", message, value, threshold))
    }
}

fn validity(certificate: &Certificate) -> Range<u64> {
    let validity = &certificate.tbs_certificate.validity;
    let ms = |time: x509_cert::time::Time| time.to_unix_duration().as_millis() as u64;
    ms(validity.not_before)..ms(validity.not_after)
}

/// How a connection is protected.
#[derive(Debug, Default)]
pub(crate) struct Channel {
    pub(crate) is_tls: bool,
    pub(crate) certificate: Option<ClientCertificate>,
}

/// Takes plain connections too, so that their clients can be told what is wrong.
pub(crate) async fn accept(
    socket: TcpStream,
    tls: Option<&Reloaded<Tls>>,
) -> io::Result<(Stream, Channel)> {
    let Some(tls) = tls else { return Ok((Stream::Plain(socket), Channel::default())) };
    let (version, config) = (tls.version(), Arc::clone(&tls.get().config));
    let stream = Stream::accept(socket, config).await?;
    let chain = stream.tls().and_then(|tls| tls.peer_certificates());
    let certificate = chain.and_then(|chain| ClientCertificate::read(chain, version));
    let channel = Channel { is_tls: stream.tls().is_some(), certificate };
    Ok((stream, channel))
}

#[derive(Debug)]
pub(crate) struct ClientCertificate {
    pub(crate) names: Vec<String>,
    pub(crate) until_ms: u64,
    chain: Vec<CertificateDer<'static>>,
    /// The version of the files that have accepted it.
    accepted_by: AtomicU64,
}

impl ClientCertificate {
    fn read(chain: &[CertificateDer<'static>], version: u64) -> Option<Self> {
        let parsed = Certificate::from_der(chain.first()?).ok()?;
        let alternative = parsed.tbs_certificate.get::<SubjectAltName>().ok()?;
        let mut names: Vec<_> = (alternative.iter().flat_map(|(_, SubjectAltName(names))| names))
            .filter_map(|name| match name {
                GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => {
                    Some(name.to_string())
                }
                _ => None,
            })
            .collect();
        if names.is_empty() {
            let parts = parsed.tbs_certificate.subject.0.iter().flat_map(|part| part.0.iter());
            let common = parts.filter(|part| part.oid == COMMON_NAME);
            names.extend(
                common.filter_map(|part| String::from_utf8(part.value.value().to_vec()).ok()),
            );
        }
        let until_ms = validity(&parsed).end;
        Some(Self { names, until_ms, chain: chain.to_vec(), accepted_by: version.into() })
    }

    /// A connection may outlive the authority that signed its certificate.
    pub(crate) fn check(&self, tls: &Reloaded<Tls>) -> Result<(), Denied> {
        let version = tls.version();
        if self.accepted_by.load(Relaxed) != version {
            let clients = &tls.get().clients;
            let verified =
                clients.verify_client_cert(&self.chain[0], &self.chain[1..], UnixTime::now());
            verified.map_err(|error| {
                unauthenticated(
                    "certificate",
                    format!("--tls-client-ca no longer accepts the certificate: {error}"),
                )
            })?;
            self.accepted_by.store(version, Relaxed);
        }
        Ok(())
    }
}
