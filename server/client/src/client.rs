//! [`Client`], the handle through which an application makes calls, and the state that its clones
//! share. Other files add the calls themselves as methods.

use crate::combiner::Combiner;
use crate::keeper::Starter;
use crate::leftovers::Leftovers;
use crate::servers::Servers;
use crate::shutdown::Shutdown;
use crate::transport::Transport;
use crate::turns::Turns;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Caps every duration at a year, so that deadlines cannot overflow.
pub(crate) const SPAN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A client of one Leasehold service. Cheap to clone; clones share connections.
///
/// Calls need a tokio runtime. A guard renews on the runtime that created it.
///
/// ```
/// # use leasehold_client::Client;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let server = leasehold_client_fake::Service::start().await?;
/// # let url = server.url();
/// let client = Client::builder().server(url).client_id("reporter").build()?;
/// let guard = client.acquire("reports/daily").await?;
///
/// let lock = client.lock("reports/daily").await?;
/// assert_eq!(lock.holders[0].client_id, "reporter");
/// assert_eq!(lock.holders[0].token, guard.token());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    pub(crate) client_id: Arc<str>,
    /// The time limit of a call with all its retries, not counting a wait for a lock.
    pub(crate) budget: Duration,
    /// How long a call retries while no server responds at all. `None` means for its whole
    /// `budget`. Set by [`Client::failing_fast`].
    pub(crate) fail_fast: Option<Duration>,
}

/// The state that all clones of a client share.
pub(crate) struct Inner {
    pub(crate) servers: Servers,
    pub(crate) transport: Transport,
    /// Puts concurrent acquires and releases into batches. `None` if combining is off.
    pub(crate) combiner: Option<Combiner>,
    /// Renewals have a combiner of their own, so that they never queue behind acquires.
    pub(crate) renewal_combiner: Option<Combiner>,
    /// Bounds the connections of acquires and renewals that are not sent in a batch.
    pub(crate) turns: Turns,
    /// New locks start their renewal tasks only after a short pause, which they share. This is the
    /// channel to the task that last began such a pause.
    pub(crate) starter: Mutex<Option<Starter>>,
    pub(crate) times: Times,
    pub(crate) shutdown: Shutdown,
    /// Retries failed releases in the background.
    pub(crate) leftovers: Leftovers,
    /// Whether the client presents a TLS client certificate.
    pub(crate) has_certificate: bool,
    /// Set while a task asks the servers which of them is the leader, and during the pause after
    /// that. It keeps such searches from overlapping or following each other closely.
    pub(crate) searching: AtomicBool,
}

/// The configured timeouts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// The time limit of a call with all its retries, not counting a wait for a lock.
    pub(crate) budget: Duration,
    /// The timeout of one attempt, not counting a wait for a lock.
    pub(crate) attempt: Duration,
    /// The timeout for opening a connection.
    pub(crate) connect: Duration,
    /// How long a watch or a backup may deliver no data before it counts as broken.
    pub(crate) silence: Duration,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("client_id", &self.client_id)
            .field("servers", &self.inner.servers)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Shuts down this client and its clones. Acquires fail, and guards report
    /// [`crate::Lost::Closed`]. Each lock is freed when its guard is released or dropped.
    ///
    /// Returns whether all locks were freed within `timeout`. Any other lock stays held until its
    /// TTL ends.
    pub async fn close(&self, timeout: Duration) -> bool {
        let deadline = tokio::time::Instant::now() + timeout.min(SPAN_MAX);
        let is_all_freed = self.inner.shutdown.run(deadline).await;
        self.inner.transport.drop_all_idle_connections();
        is_all_freed
    }

    /// A clone with another time limit for each call, retries included.
    #[must_use]
    pub fn with_budget(&self, budget: Duration) -> Self {
        Self { budget: budget.min(SPAN_MAX), ..self.clone() }
    }

    /// A clone whose calls stop retrying after `limit` if no server responds at all. While a server
    /// responds, even with `no_leader`, a call keeps its whole time limit. Watches and backups are
    /// not affected.
    #[must_use]
    pub fn failing_fast(&self, limit: Duration) -> Self {
        Self { fail_fast: Some(limit.min(SPAN_MAX)), ..self.clone() }
    }

    /// A clone with another client id. It shares the connections and the credential.
    #[must_use]
    pub fn with_client_id(&self, client_id: &str) -> Self {
        Self { client_id: client_id.into(), ..self.clone() }
    }

    /// A channel whose value is true during an outage: from when all attempts have failed for three
    /// seconds, until a server serves again.
    #[must_use]
    pub fn outage(&self) -> tokio::sync::watch::Receiver<bool> {
        self.inner.servers.outage.subscribe()
    }

    /// The servers that this client asks.
    #[must_use]
    pub fn server_urls(&self) -> &[String] {
        self.inner.servers.bases()
    }

    /// Whether any request of this client has got an answer other than a server error.
    #[must_use]
    pub fn was_served(&self) -> bool {
        self.inner.transport.was_served()
    }

    /// The time until the credential expires, by this machine's clock. `None` unless it is a JWT
    /// with an `exp`.
    pub async fn credential_expires_in(&self) -> Option<Duration> {
        self.inner.transport.credential.as_ref()?.expires_in().await
    }

    /// The label under which the service knows this client.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.client_id
    }
}
