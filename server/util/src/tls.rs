//! The TLS set-up that all of Leasehold's Rust clients and servers share: rustls configurations,
//! connectors for hyper, explanations of certificate errors, and a stream with optional TLS.

use crate::dial::Dialer;
use crate::dns::Resolver;
use crate::reload::Reloaded;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier,
};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

/// The first byte that a TLS client sends, by which a server tells TLS from plain text.
pub const HANDSHAKE: u8 = 0x16;

/// The cryptography for rustls. Every configuration uses this provider, so that the binary contains
/// only one.
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but aws-lc would add minutes to each build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A client configuration that trusts only `roots`, or the machine's authorities if `roots` is
/// `None`.
#[must_use]
pub fn client(roots: Option<RootCertStore>) -> ClientConfig {
    client_with(roots, None)
}

/// Like [`client`], but presents the current version of the certificate `own` if a server asks for
/// a client certificate.
#[must_use]
pub fn client_with(
    roots: Option<RootCertStore>,
    own: Option<Arc<Reloaded<CertifiedKey>>>,
) -> ClientConfig {
    let builder = builder().with_root_certificates(roots.unwrap_or_else(of_the_machine));
    let Some(own) = own else { return builder.with_no_client_auth() };
    let mut config = builder.with_client_cert_resolver(own);
    // A resumed session would go on using the old certificate after the files have changed.
    config.resumption = Resumption::disabled();
    config
}

impl ResolvesClientCert for Reloaded<CertifiedKey> {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Starts a client configuration, for a caller that verifies certificates in its own way.
#[must_use]
pub fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("ring supports the default versions")
}

/// Starts a server configuration with the shared provider and the default protocol versions.
#[must_use]
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("ring supports the default versions")
}

/// The machine's trusted authorities. Unreadable certificates are skipped; if one of them was
/// needed, the handshake fails and reports that.
fn of_the_machine() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Connects to `http` and `https` URLs.
pub type Connector<Sockets = Dialer> = HttpsConnector<Sockets>;

/// A connector with this connect `timeout`. `tune` can set further socket options.
pub fn connector(
    tls: ClientConfig,
    timeout: Duration,
    tune: impl FnOnce(&mut HttpConnector),
) -> Connector {
    connector_over(Dialer::new(Resolver::default(), timeout, tune), tls)
}

/// A connector that adds TLS, for `https` URLs, to the connections that `sockets` opens.
pub fn connector_over<Sockets>(sockets: Sockets, tls: ClientConfig) -> Connector<Sockets> {
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls);
    builder.https_or_http().enable_http1().wrap_connector(sockets)
}

/// Finds a rustls error among an error and its sources. It also looks inside I/O errors, whose
/// `source` skips the error that they wrap.
#[must_use]
pub fn error_in<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<io::Error>() {
        Some(io) => error_in(io.get_ref()?),
        None => error.downcast_ref().or_else(|| error_in(error.source()?)),
    }
}

/// Says why a server's certificate is refused, and what to do about it.
#[must_use]
pub fn explain(error: &CertificateError) -> String {
    match error {
        // rustls has no variant for this error of its verifier.
        CertificateError::Other(other) if other.to_string() == "CaUsedAsEndEntity" => {
            "the server's certificate is marked as a CA, as `openssl req -x509` does by default: \
             create the certificate again with `-addext basicConstraints=critical,CA:FALSE`, or \
             with `leasehold generate certificates`"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the server's certificate chain has a signature that is not supported, such as ECDSA \
             with SHA-512 or P-521, or SHA-1: have it signed with SHA-256 or SHA-384, by an RSA, \
             P-256 or P-384 key"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { .. } => {
            format!(
                "{error}: connect with a host name that the server's certificate lists, or have \
                 this host name added to its subjectAltName"
            )
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            format!(
                "{error}: renew the server's certificate chain, or correct this machine's clock \
                 if it is wrong"
            )
        }
        _ => format!("invalid peer certificate: {error}"),
    }
}

/// A connection with or without TLS.
#[derive(Debug)]
pub enum Stream {
    /// An unencrypted connection.
    Plain(TcpStream),
    /// A TLS connection whose handshake is complete.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// Waits for the client's first byte, and makes the TLS handshake if that byte begins one.
    /// Otherwise the connection stays plain, and the caller decides whether to allow that.
    pub async fn accept(socket: TcpStream, config: Arc<ServerConfig>) -> io::Result<Self> {
        let mut first = [0];
        socket.peek(&mut first).await?;
        if first != [HANDSHAKE] {
            return Ok(Self::Plain(socket));
        }
        Ok(Self::Tls(Box::new(Box::pin(TlsAcceptor::from(config).accept(socket)).await?.into())))
    }

    /// The underlying TCP socket.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// The state of the TLS session, such as the peer's certificates. `None` for a plain
    /// connection.
    #[must_use]
    pub fn tls(&self) -> Option<&rustls::CommonState> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => Some(stream.get_ref().1),
        }
    }

    fn output(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket),
            Self::Tls(stream) => Pin::new(&mut **stream),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, into),
            Self::Tls(stream) => Poll::Ready(match ready!(Pin::new(stream).poll_read(cx, into)) {
                // Many clients close without TLS's `close_notify`, so treat that as a normal end.
                // Each message states its length, so a truncated one is still noticed.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                read => read,
            }),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.output().poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.output().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.output().poll_shutdown(cx)
    }
}
