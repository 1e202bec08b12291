//! A lease that can hold many grants.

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

/// A lease that is renewed in the background. One renewal keeps all its grants and tickets, and the
/// service detects deadlocks among leases.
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
    /// Losses that the last renewal reported. The service repeats them for a while, so they also
    /// apply to a grant whose acquire response arrives late.
    reported: HashMap<u64, Report>,
}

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
    Draining,
}

impl Client {
    /// Opens a lease that can hold many grants, and renews it in the background.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the answer was lost: the lease may be open, with nothing on
    /// it, until its TTL is over. It is not asked for again, since that could open two.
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
    /// The lease id. It is a secret: it suffices to use and end the lease.
    #[must_use]
    pub fn id(&self) -> HexId {
        self.shared.id
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared.belief.state()
    }

    /// How long the present validity still lasts; zero once it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.shared.belief.remaining()
    }

    /// The instant at which the present validity is over.
    #[must_use]
    pub fn valid_until(&self) -> BootInstant {
        self.shared.belief.valid_until()
    }

    /// Resolves once it is lost, with the reason.
    pub async fn lost(&self) -> Lost {
        self.shared.belief.lost().await
    }

    /// Resolves with the new state once it differs from `seen`.
    pub async fn changed(&self, seen: State) -> State {
        self.shared.belief.changed(seen).await
    }

    /// A handle on the belief for other tasks. It does not keep the lease.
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

    /// Marks it as lost and stops renewing.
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
    /// Tracks a new grant, which may already have ended.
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
        // Hold the lock, so that a concurrent `add_grant` cannot miss the end.
        let mut grants = self.grants.lock();
        self.belief.end(why.clone());
        for (_, Tracked { belief, .. }) in grants.tracked.drain() {
            belief.end(why.clone());
        }
    }
}

impl Grants {
    /// Gives up the grants that the service has forgotten. One that came after the request may just be too
    /// new for the list.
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
