//! [`Lease`], which keeps many locks alive with one renewal.
//!
//! The lease and each grant on it have a `Belief` of their own, the client's view of whether it is
//! still valid. One background task renews the lease, and applies each result to all those beliefs.
//! A single grant can also end while the lease lives on, for example if an operator frees it. The
//! response to a renewal lists such grants, and they are not extended.

use crate::answer::Answer;
use crate::belief::Belief;
use crate::client::Client;
use crate::clock::BootInstant;
use crate::encode::ms;
use crate::error::Error;
use crate::renewal::{Extension, Renewal, Renewer};
use crate::validity::{Lost, State, Validity};
use leasehold_wire::api::{Code, Grant, HexId, OpenLease};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

/// A lease that is renewed in the background. One renewal keeps all its locks and its places in the
/// queues of locks. The service detects deadlocks among leases.
///
/// Dropping it ends the lease in the background, and its guards become lost.
///
/// ```
/// # use leasehold_client::{Client, State};
/// # use std::time::Duration;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let server = leasehold_client_fake::Service::start().await?;
/// # let client = Client::new(server.url())?;
/// let lease = client.open_lease(Duration::from_secs(30)).await?;
/// let from = lease.acquire("accounts/1").await?;
/// let to = lease.acquire("accounts/2").await?;
/// assert_eq!((from.state(), to.state()), (State::Held, State::Held));
///
/// from.release().await?;
/// lease.end().await?;
/// assert_eq!(to.state(), State::Lost);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it ends the lease"]
pub struct Lease {
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: Client,
    renewals: AbortHandle,
    runtime: Handle,
    /// Whether `end` has run to completion, so that `drop` has nothing to do.
    settled: bool,
}

/// Shared by the lease, its renewal task and its guards.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id: HexId,
    belief: Belief,
    grants: Mutex<Grants>,
}

/// The grants on a lease, by token.
#[derive(Debug, Default)]
struct Grants {
    tracked: HashMap<u64, Tracked>,
    /// What the last renewal reported about single grants. The service repeats these reports for a
    /// while, and we keep them, so that they also apply to a grant whose acquire response arrives
    /// late.
    reported: HashMap<u64, Report>,
}

/// A grant on the lease that has a guard.
#[derive(Debug)]
struct Tracked {
    belief: Belief,
    /// When the client learnt of the grant.
    since: BootInstant,
}

/// Why a renewal of the lease did not keep a grant.
#[derive(Debug)]
enum Report {
    Ended(Lost),
    /// An operator is freeing the lock. The grant lasts until its current deadline.
    Draining,
}

impl Client {
    /// Opens a lease that can hold many grants, and renews it in the background.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the response was lost. The client does not retry then, because
    /// that could open two leases. An empty lease may stay open until its TTL ends.
    pub async fn open_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let body =
            OpenLease { client_id: self.client_id().into(), ttl_ms: ms(ttl), metadata: None };
        let opened = self.open_lease_raw(&body).await?;
        let valid_for = Duration::from_millis(opened.valid_for_ms);
        let mut renewer = Renewer::for_lease(self, &opened);
        let shared = Arc::new(Shared {
            id: opened.lease_id,
            belief: Belief::new(Validity::new(opened.sent, valid_for)),
            grants: Mutex::default(),
        });
        let runtime = Handle::current();
        let target = Arc::clone(&shared);
        let client = self.clone();
        let task = async move {
            tokio::select! {
                () = renewer.run(&target.belief, |renewal| target.apply(renewal)) => {}
                () = client.inner.shutdown.over() => target.end(&Lost::Closed),
            }
        };
        let renewals = runtime.spawn(task).abort_handle();
        Ok(Lease { shared, client: self.clone(), renewals, runtime, settled: false })
    }
}

impl Lease {
    /// The lease's id. Keep it secret, because the id is enough to use and end the lease.
    #[must_use]
    pub fn id(&self) -> HexId {
        self.shared.id
    }

    /// Whether the lease is held, uncertain (still valid, but its last renewal failed) or lost at
    /// this moment.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared.belief.state()
    }

    /// How long the lease stays valid without a further renewal. Zero once the lease is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.shared.belief.remaining()
    }

    /// The instant at which the lease's validity ends, unless a renewal extends it.
    #[must_use]
    pub fn valid_until(&self) -> BootInstant {
        self.shared.belief.valid_until()
    }

    /// Resolves with the reason once the lease is lost.
    pub async fn lost(&self) -> Lost {
        self.shared.belief.lost().await
    }

    /// Resolves with the new state once it differs from `seen`.
    pub async fn changed(&self, seen: State) -> State {
        self.shared.belief.changed(seen).await
    }

    /// A handle through which other tasks can watch the lease's state. It does not keep the lease
    /// alive.
    #[must_use]
    pub fn belief(&self) -> Belief {
        self.shared.belief.clone()
    }

    /// Ends the lease and its grants. The state becomes lost before the request is sent.
    ///
    /// # Errors
    /// [`Error::Ended`] if it had already ended. If the service has not answered, the call is
    /// repeated in the background until it does, or until the client has closed.
    pub async fn end(mut self) -> Result<(), Error> {
        self.detach();
        let outcome = end(&self.client, self.shared.id).await;
        self.settled = true;
        outcome
    }

    /// Marks the lease and its grants as lost, and stops the renewals.
    fn detach(&self) {
        self.shared.end(&Lost::Released);
        self.renewals.abort();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.settled {
            return;
        }
        let ended = matches!(self.shared.belief.lost_now(), Some(Lost::Ended { .. }));
        self.detach();
        if !ended {
            let client = self.client.clone();
            let id = self.shared.id;
            drop(self.runtime.spawn(async move { end(&client, id).await }));
        }
    }
}

async fn end(client: &Client, id: HexId) -> Result<(), Error> {
    let attempt = move |client: Client| async move { client.end_lease(id).await.map(drop) };
    let outcome = attempt(client.clone()).await;
    if let Err(error) = &outcome {
        // The id is a secret, and so stays out of the log.
        client.free_later("(all of a lease)", error, attempt);
    }
    outcome
}

impl Shared {
    /// Starts to apply the lease's renewals to a new grant. If the lease or the grant is already
    /// known to have ended, the grant is marked as lost at once.
    pub(crate) fn add_grant(&self, grant: &Grant<'_>, belief: &Belief) {
        let mut grants = self.grants.lock();
        if let Some(lost) = self.belief.lost_now() {
            belief.end(lost);
        } else {
            grants
                .tracked
                .insert(grant.token, Tracked { belief: belief.clone(), since: BootInstant::now() });
            grants.apply_reports();
        }
    }

    pub(crate) fn remove_grant(&self, token: u64) {
        self.grants.lock().tracked.remove(&token);
    }

    /// Applies a renewal to the lease and to every grant that is still on it.
    fn apply(&self, renewal: &Renewal) {
        let mut grants = self.grants.lock();
        renewal.apply_to(&self.belief);
        if let Renewal::Confirmed(reply) = renewal {
            grants.reported = reports_in(reply);
            grants.apply_reports();
            grants.end_unlisted(reply);
        }
        grants.tracked.values().for_each(|grant| renewal.apply_to(&grant.belief));
    }

    /// Marks the lease and its grants as lost.
    fn end(&self, why: &Lost) {
        // Hold the mutex throughout, so that a concurrent `add_grant` cannot miss the end.
        let mut grants = self.grants.lock();
        self.belief.end(why.clone());
        for (_, Tracked { belief, .. }) in grants.tracked.drain() {
            belief.end(why.clone());
        }
    }
}

impl Grants {
    /// Marks the grants as lost that are missing from the response's list of tokens, if it has one.
    /// The service may have forgotten them by restarting on an old copy of its data. A grant that
    /// we received after sending the renewal is kept, because it may be newer than the list.
    fn end_unlisted(&mut self, reply: &Answer<Extension>) {
        let Some(listed) = &reply.tokens else { return };
        let forgotten =
            self.tracked.extract_if(|token, it| it.since < reply.sent && !listed.contains(token));
        for (_, grant) in forgotten {
            grant.belief.end(Lost::Ended { code: Code::GrantEnded, how: None });
        }
    }

    fn apply_reports(&mut self) {
        for (token, report) in &self.reported {
            let Some(Tracked { belief, .. }) = self.tracked.get(token) else { continue };
            match report {
                Report::Draining => belief.change(Validity::drain),
                Report::Ended(lost) => {
                    belief.end(lost.clone());
                    self.tracked.remove(token);
                }
            }
        }
    }
}

fn reports_in(confirmed: &Extension) -> HashMap<u64, Report> {
    let draining = confirmed.draining_grants.iter().map(|grant| (grant.token, Report::Draining));
    let ended = confirmed.ended_grants.iter().map(|grant| {
        let how = Some(grant.how.clone().into_owned());
        (grant.token, Report::Ended(Lost::Ended { code: Code::GrantEnded, how }))
    });
    draining.chain(ended).collect()
}
