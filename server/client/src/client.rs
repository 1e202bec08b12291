//! The handle, and what all its calls share.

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
    pub(crate) budget: Duration,
    pub(crate) fail_fast: Option<Duration>,
}

pub(crate) struct Inner {
    pub(crate) servers: Servers,
    pub(crate) transport: Transport,
    /// `None` if each call has a request of its own.
    pub(crate) combiner: Option<Combiner>,
    /// Renewals have a combiner of their own, so that they never queue behind acquires.
    pub(crate) renewal_combiner: Option<Combiner>,
    pub(crate) turns: Turns,
    pub(crate) starter: Mutex<Option<Starter>>,
    pub(crate) times: Times,
    pub(crate) shutdown: Shutdown,
    pub(crate) leftovers: Leftovers,
    pub(crate) has_certificate: bool,
    /// Set during a search for the leader and the pause after it.
    pub(crate) searching: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// A whole call with its retries, excluding the wait in the queue.
    pub(crate) budget: Duration,
    /// One attempt, excluding the wait in the queue.
    pub(crate) attempt: Duration,
    /// One connection to one server.
    pub(crate) connect: Duration,
    /// A watch without a single byte.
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
    /// Returns whether that happened to all within `timeout`. The others end with their TTL.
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

    /// A clone that stops retrying after `limit` if no server responds. Any response, even
    /// `no_leader`, keeps the whole budget. Watches and backups keep it too.
    #[must_use]
    pub fn failing_fast(&self, limit: Duration) -> Self {
        Self { fail_fast: Some(limit.min(SPAN_MAX)), ..self.clone() }
    }

    /// The same connections and credential under another label.
    #[must_use]
    pub fn with_client_id(&self, client_id: &str) -> Self {
        Self { client_id: client_id.into(), ..self.clone() }
    }

    /// True while calls have found no server that serves for some seconds.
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

    /// The time that the credential has left by this machine's clock, if it is a JSON web token.
    pub async fn credential_expires_in(&self) -> Option<Duration> {
        self.inner.transport.credential.as_ref()?.expires_in().await
    }

    /// The label under which the service knows this client.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.client_id
    }
}
