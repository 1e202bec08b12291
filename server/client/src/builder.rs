//! [`Builder`], which collects the settings of a client, checks them, and puts the client together.

use crate::client::{Client, Inner, SPAN_MAX, Times};
use crate::combiner::Combiner;
use crate::credential::{Credential, Source};
use crate::error::Error;
use crate::headers;
use crate::leftovers::Leftovers;
use crate::memory::Memory;
use crate::proxy::Proxy;
use crate::servers::Servers;
use crate::shutdown::Shutdown;
use crate::transport::{OnWarning, TraceContext, Transport};
use crate::turns::Turns;
use leasehold_util::reload::Reloaded;
use leasehold_util::{pem, tls};
use rustls::RootCertStore;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of one attempt. A healthy node answers sooner, even during an election.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// The settings of a [`Client`]; start with [`Client::builder`]. An empty string counts as a
/// setting that was left out.
#[derive(Clone)]
pub struct Builder {
    servers: Vec<String>,
    client_id: Option<String>,
    credential: Option<Source>,
    ca_file: Option<PathBuf>,
    certificate: Option<(PathBuf, PathBuf)>,
    proxy: Option<String>,
    headers: Vec<(String, String)>,
    /// Set for a client of `testing::Fake`, which answers in place of the network.
    memory: Option<Arc<Memory>>,
    on_warning: OnWarning,
    trace_context: Option<TraceContext>,
    /// Whether concurrent acquires, releases and renewals may share one HTTP request.
    combines: bool,
    times: Times,
}

impl Default for Builder {
    fn default() -> Self {
        let times = Times {
            budget: Duration::from_secs(15),
            attempt: ATTEMPT_MAX,
            connect: Duration::from_secs(2),
            silence: Duration::from_secs(45),
        };
        let on_warning = |warning: &str| tracing::warn!(warning, "the lock service sent a warning");
        Self {
            servers: Vec::new(),
            client_id: None,
            credential: None,
            ca_file: None,
            certificate: None,
            proxy: None,
            headers: Vec::new(),
            memory: None,
            on_warning,
            trace_context: None,
            combines: true,
            times,
        }
    }
}

/// Omits the credential and the headers.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("servers", &self.servers)
            .field("client_id", &self.client_id)
            .field("times", &self.times)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// A client of one server, with default settings and a unique client id. Fails with
    /// [`Error::Invalid`] if the URL is wrong.
    pub fn new(url: impl Into<String>) -> Result<Self, Error> {
        Self::builder().server(url).build()
    }

    /// Starts a [`Builder`] with the default settings and no server.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Adds a node, such as `http://127.0.0.1:7070`, or several with commas between them.
    ///
    /// Any node serves any call. The client starts with the first, prefers the leader once known,
    /// and fails over when a node is unreachable, unavailable or silent, also during a wait or a
    /// watch. It contacts no other address.
    #[must_use]
    pub fn server(mut self, url: impl Into<String>) -> Self {
        self.servers.push(url.into());
        self
    }

    /// Adds several servers.
    #[must_use]
    pub fn servers<U: Into<String>>(mut self, urls: impl IntoIterator<Item = U>) -> Self {
        self.servers.extend(urls.into_iter().map(Into::into));
        self
    }

    /// The client's label, 1 to 256 bytes. Default: one that is unique to this client.
    #[must_use]
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = Some(client_id.into()).filter(|it| !it.trim().is_empty());
        self
    }

    /// The credential, sent as a bearer token.
    #[must_use]
    pub fn credential(mut self, credential: impl Into<String>) -> Self {
        self.credential = trimmed(&credential.into()).map(Source::Text);
        self
    }

    /// Reads the credential from a file. The client reads the file again every few seconds and
    /// after a 401, so that the credential can be rotated while a lock is held.
    #[must_use]
    pub fn credential_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credential = unless_blank(path.into()).map(Source::File);
        self
    }

    /// Gets the credential from a command for `/bin/sh`, which must print it within 30 s and 64
    /// KiB.
    ///
    /// [`Builder::build`] blocks during the first run. A thread runs the command again after a 401,
    /// and when half of the time until a JWT's `exp` has passed. Only a request that got a 401
    /// waits for such a run. If a run fails, the client warns and keeps the last credential.
    #[must_use]
    pub fn credential_command(mut self, command: impl Into<String>) -> Self {
        self.credential = trimmed(&command.into()).map(Source::Command);
        self
    }

    /// A PEM file with the certificate authorities to trust for `https`. By default the client
    /// trusts the machine's authorities.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = unless_blank(path.into());
        self
    }

    /// The PEM files of a client certificate and its key. If the files change, new connections use
    /// the new certificate. An empty `key` means that the key is in the certificate's file.
    #[must_use]
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let certificate = certificate.into();
        let key = unless_blank(key.into()).or_else(|| unless_blank(certificate.clone()));
        self.certificate = key.map(|key| (certificate, key));
        self
    }

    /// Connects through this proxy: `http://[USER:PASSWORD@]HOST:PORT`. `HTTP_PROXY` is ignored.
    #[must_use]
    pub fn proxy(mut self, url: impl Into<String>) -> Self {
        self.proxy = trimmed(&url.into());
        self
    }

    /// Adds a header to every request, such as the key of an identity proxy. It replaces an earlier
    /// header of the same name. [`Builder::build`] refuses a name that HTTP or the client sets.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets a function that receives each distinct warning once, such as that the service does not
    /// check the credential. By default, warnings are logged through `tracing`.
    #[must_use]
    pub fn on_warning(mut self, report: fn(&str)) -> Self {
        self.on_warning = report;
        self
    }

    /// Gives each request the W3C `traceparent` that `current` returns in the calling task.
    /// Background work, such as renewals and the release of a dropped guard, runs in other tasks,
    /// and so is not part of the caller's trace.
    #[must_use]
    pub fn trace_context(mut self, current: fn() -> Option<String>) -> Self {
        self.trace_context = Some(current);
        self
    }

    /// Whether concurrent acquires and releases share a request. Default true. A call that has a
    /// [trace context](Builder::trace_context) always has a request of its own.
    #[must_use]
    pub fn combine(mut self, combines: bool) -> Self {
        self.combines = combines;
        self
    }

    /// The time limit of a call with all its retries, not counting a wait for a lock. Default 15 s.
    #[must_use]
    pub fn budget(mut self, budget: Duration) -> Self {
        self.times.budget = budget.min(SPAN_MAX);
        self
    }

    /// The timeout of one attempt. Default 5 s. With several servers, a call that can be retried
    /// starts with a quarter of this timeout, and doubles that with each round over the servers.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.times.attempt = timeout.min(SPAN_MAX);
        self
    }

    /// The limit for opening a connection. Default 2 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.times.connect = timeout.min(SPAN_MAX);
        self
    }

    /// How long a watch may be silent before it reconnects. Default 45 s. The service sends a
    /// heartbeat every 15 s.
    #[must_use]
    pub fn watch_silence(mut self, silence: Duration) -> Self {
        self.times.silence = silence.min(SPAN_MAX);
        self
    }

    pub(crate) fn in_memory(self, memory: Arc<Memory>) -> Client {
        let builder = Self { memory: Some(memory), ..self.server("http://fake.invalid") };
        builder.build().expect("the defaults are valid")
    }

    /// Warns if a secret would be sent over `http://` although a CA or a client certificate is set.
    /// Whoever sets one of those expects TLS, and has probably mistyped the URL.
    fn warn_of_plain_text(&self, servers: &Servers) {
        let expects_tls = self.ca_file.is_some() || self.certificate.is_some();
        let may_send_secret = self.credential.is_some() || !self.headers.is_empty();
        if !expects_tls || !may_send_secret {
            return;
        }
        if let Some(url) = servers.bases().iter().find(|base| base.starts_with("http://")) {
            (self.on_warning)(&format!(
                "the credential is sent to {url} unencrypted, although this client has a CA or a \
                 certificate: write https:// if the node has a --tls-cert, or else leave those out"
            ));
        }
    }

    /// Builds the client without connecting. [`Error::Invalid`] names a wrong setting.
    pub fn build(self) -> Result<Client, Error> {
        let servers = Servers::parse(&self.servers)?;
        let headers =
            headers::parse(&self.headers, self.credential.is_some(), self.proxy.is_some())?;
        self.warn_of_plain_text(&servers);
        let on_warning = self.on_warning;
        let credential =
            self.credential.map(|source| Credential::new(source, on_warning)).transpose()?;
        let roots = self.ca_file.as_deref().map(pem::ca_certificates).transpose();
        let roots = roots.map_err(|why| Error::invalid("ca_file", why))?;
        let own = self
            .certificate
            .map(|(certificate, key)| {
                Reloaded::start(vec![certificate.clone(), key.clone()], move || {
                    pem::certified_key(&certificate, &key)
                })
            })
            .transpose();
        let own = own.map_err(|why| Error::invalid("certificate", why))?;
        let has_certificate = own.is_some();
        // Loading the machine's authorities takes milliseconds, so skip that if no server uses TLS.
        let is_plain = servers.bases().iter().all(|base| base.starts_with("http://"));
        let tls = tls::client_with(roots.or_else(|| is_plain.then(RootCertStore::empty)), own);
        let client_id = self.client_id.unwrap_or_else(own_label);
        if client_id.len() > 256 {
            return Err(Error::invalid("client_id", "the client id must have 1 to 256 bytes"));
        }
        let proxy = self.proxy.as_deref().map(Proxy::parse).transpose()?;
        let mut transport =
            Transport::new(self.times.connect, tls, proxy, credential, self.on_warning);
        transport.headers = headers;
        let combiner = (self.combines && self.memory.is_none()).then(Combiner::default);
        let renewal_combiner = self.memory.is_none().then(Combiner::for_renewals);
        transport.memory = self.memory;
        transport.trace_context = self.trace_context;
        let inner = Inner {
            servers,
            transport,
            combiner,
            renewal_combiner,
            turns: Turns::default(),
            starter: None.into(),
            times: self.times,
            shutdown: Shutdown::default(),
            leftovers: Leftovers::default(),
            has_certificate,
            searching: false.into(),
        };
        let (client_id, budget) = (client_id.into(), self.times.budget);
        Ok(Client { inner: Arc::new(inner), client_id, budget, fail_fast: None })
    }
}

/// Strips a byte order mark and surrounding whitespace. `None` if nothing is left.
#[must_use]
pub fn trimmed(text: &str) -> Option<String> {
    let rest = text.trim_start_matches('\u{feff}').trim();
    (!rest.is_empty()).then(|| rest.to_owned())
}

/// Returns `None` for an empty or blank path, such as a shell makes of an unset variable.
#[must_use]
pub fn unless_blank(path: PathBuf) -> Option<PathBuf> {
    (!path.to_string_lossy().trim().is_empty()).then_some(path)
}

fn own_label() -> String {
    format!("rust-{}-{:08x}", std::process::id(), fastrand::u32(..))
}
