//! [`Guard`], the object that represents a held lock to the application.
//!
//! The guard itself sends no renewals. Its *keeper*, a background task, renews the lock, unless the
//! lock is on a `Lease`, which renews all its locks together. Both record the results in a
//! `Belief`, the shared view of whether the lock is still valid, and the guard's methods read that
//! view.
//!
//! The guard always marks the lock as lost before it sends a release. So no task can still see the
//! lock as held after the service has given it to another client.

use crate::belief::Belief;
use crate::client::Client;
use crate::clock::BootInstant;
use crate::encode::fencing_resource;
use crate::error::Error;
use crate::keeper::{Keeper, KeeperHandle};
use crate::lease;
use crate::renewal::Renewer;
use crate::semaphore::Granted;
use crate::shutdown::Pending;
use crate::validity::{Lost, State, Validity};
use crate::verbs::Report;
use crate::wire::{Grant, Mode, Released};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// A lock that this client holds, renewed in the background until it is released or dropped.
///
/// Watch [`Guard::lost`] while working, and send [`Guard::fencing_headers`] or the token with every
/// write.
///
/// Dropping the guard marks the lock as lost and releases it in the background. If the runtime
/// stops first, the lock lasts until its TTL ends. [`Guard::release`] returns the result.
///
/// The release reports the work as failed after [`Guard::fail`], a panic or the loss of the lock.
/// So does the drop of a scheduled job's guard: only [`Guard::release`] makes its run a success.
///
/// ```
/// # use leasehold_client::{Client, Lost, State};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let server = leasehold_client_fake::Service::start().await?;
/// # let client = Client::new(server.url())?;
/// let guard = client.acquire("a b/1").await?;
/// assert_eq!(guard.state(), State::Held);
/// assert_eq!(
///     guard.fencing_headers(),
///     [
///         ("Fencing-Token", guard.token().to_string()),
///         ("Fencing-Resource", "a%20b/1".to_string()),
///         ("Fencing-Mode", "exclusive".to_string()),
///     ],
/// );
///
/// // A handle that other tasks can ask, also after the guard is gone.
/// let belief = guard.belief();
/// assert!(guard.release().await?.released);
/// assert_eq!(belief.state(), State::Lost);
/// assert_eq!(belief.lost().await, Lost::Released);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct Guard {
    grant: Grant<'static>,
    belief: Belief,
    client: Client,
    keeper: Arc<KeeperHandle>,
    /// Makes `Client::close` wait until this lock is released.
    pending: Pending,
    /// The `Lease` that the lock is on, if it has no lease of its own.
    lease: Option<Arc<lease::Shared>>,
    runtime: Handle,
    /// Whether the lock was released, or the application has taken over its renewal and release, so
    /// that `drop` has nothing to do.
    settled: bool,
    /// Whether the grant is the run of a job.
    is_job: bool,
    has_failed: AtomicBool,
    /// Whether a drop without a release means that the work was cut short.
    pub(crate) fails_on_drop: bool,
    /// Whether the work is a leader's term, which has no outcome.
    pub(crate) is_term: bool,
}

impl Guard {
    /// Creates the guard of a new grant, and starts its keeper. `claimed` says that the acquire had
    /// `Acquire::claim`, so the grant passes to the next waiter unless it is renewed promptly.
    pub(crate) fn new(
        client: &Client,
        granted: Granted,
        lease: Option<Arc<lease::Shared>>,
        claimed: bool,
        max_hold: Option<Duration>,
        is_job: bool,
    ) -> Result<Self, Error> {
        let mut renewer = Renewer::for_grant(client, &granted)?;
        let valid_for = Duration::from_millis(granted.valid_for_ms);
        let belief = Belief::new(Validity::new(granted.sent, valid_for));
        if let Some(max_hold) = max_hold {
            belief.change(|validity, now| validity.limit(now, now.saturating_add(max_hold)));
        }
        let grant = granted.value;
        let runtime = Handle::current();
        // In a test, this lets the fake service mark the guard as lost at once.
        if let Some(memory) = &client.inner.transport.memory {
            memory.attach(grant.token, &belief);
        }
        let renewer = if let Some(lease) = &lease {
            lease.add_grant(&grant, &belief);
            if claimed {
                // Renew this grant at once. The lease's next renewal may come after the service has
                // passed the lock on.
                drop(runtime.spawn(renewer.claim()));
            }
            None
        } else {
            if claimed {
                renewer.due = BootInstant::now();
            }
            Some(renewer)
        };
        let keeper = Keeper {
            client: client.clone(),
            resource: grant.resource.to_string(),
            token: grant.token,
            belief: belief.clone(),
            renewer,
            has_max_hold: max_hold.is_some(),
            is_job,
        };
        Ok(Self {
            grant,
            belief,
            client: client.clone(),
            keeper: keeper.start_soon(client, &runtime),
            pending: client.inner.shutdown.pending(),
            lease,
            runtime,
            settled: false,
            is_job,
            has_failed: AtomicBool::new(false),
            fails_on_drop: is_job,
            is_term: false,
        })
    }

    /// The name of the lock.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.grant.resource
    }

    /// The fencing token: higher than that of every earlier holder of this resource.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.grant.token
    }

    /// Whether the lock is exclusive or shared. Only an exclusive lock's token can be used for
    /// fencing.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.grant.mode
    }

    /// For a semaphore's permit, its slot: a number below [`crate::Acquire::permits`] that no other
    /// holder has.
    #[must_use]
    pub fn slot(&self) -> Option<u16> {
        self.grant.slot
    }

    /// The grant as the service returned it.
    #[must_use]
    pub fn grant(&self) -> &Grant<'static> {
        &self.grant
    }

    /// The headers that identify this grant to fenced HTTP storage.
    ///
    /// A fence refuses writes with `Fencing-Mode: shared`. If it recorded the token of a shared
    /// holder, the next shared holder's token would make that token stale while both hold the lock.
    #[must_use]
    pub fn fencing_headers(&self) -> [(&'static str, String); 3] {
        [
            ("Fencing-Token", self.token().to_string()),
            ("Fencing-Resource", fencing_resource(self.resource())),
            ("Fencing-Mode", self.mode().to_string()),
        ]
    }

    /// Whether the lock is held, uncertain or lost at this moment.
    #[must_use]
    pub fn state(&self) -> State {
        self.belief.state()
    }

    /// How long the lock stays valid without a further renewal. Zero once the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.belief.remaining()
    }

    /// The instant at which the lock's validity ends, unless a renewal extends it.
    #[must_use]
    pub fn valid_until(&self) -> BootInstant {
        self.belief.valid_until()
    }

    /// Resolves with the reason once the lock is lost, at the latest when its validity ends. The
    /// time of a suspend counts. A pause by a hypervisor counts once the wall clock has jumped
    /// ahead.
    pub async fn lost(&self) -> Lost {
        self.belief.lost().await
    }

    /// Resolves once at most `margin` of the validity is left, or the lock is lost. Work that needs
    /// `margin` to stop must begin to stop then.
    pub async fn closing(&self, margin: Duration) {
        self.belief.closing(margin).await;
    }

    /// Resolves with the new state once it differs from `seen`.
    pub async fn changed(&self, seen: State) -> State {
        self.belief.changed(seen).await
    }

    /// A handle through which other tasks can watch the lock's state. It does not keep the lock
    /// held.
    #[must_use]
    pub fn belief(&self) -> Belief {
        self.belief.clone()
    }

    /// Marks the work as failed, which the release then tells the service. The lock stays held.
    pub fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Releases the lock. The state becomes lost before the request is sent.
    ///
    /// # Errors
    /// [`Error::Ended`] if it had already ended. If the service has not answered, the release is
    /// repeated in the background until it does, or until the client has closed.
    pub async fn release(mut self) -> Result<Released, Error> {
        self.fails_on_drop = false;
        let report = self.report(self.belief.lost_now());
        self.detach();
        // Set `settled` afterwards, so that `drop` finishes a cancelled release.
        let outcome = self.client.release_with(self.resource(), self.token(), report).await;
        self.settled = true;
        if let Err(error) = &outcome {
            self.client.release_later(self.resource(), self.token(), report, error);
        }
        outcome.map(|answer| answer.value)
    }

    /// Stops renewing and hands the grant over to the caller, who renews and releases it with
    /// [`Client::renew`] and [`Client::release`]. Every [`Belief`] from this guard becomes lost.
    #[must_use]
    pub fn into_grant(mut self) -> Grant<'static> {
        self.detach();
        self.settled = true;
        self.grant.clone()
    }

    /// What the release says about the work, if the lock is `lost` for this reason.
    fn report(&self, lost: Option<Lost>) -> Report {
        let is_cut_short = match lost {
            None | Some(Lost::Released) => self.fails_on_drop || std::thread::panicking(),
            // Only a job fails by a loss, or by the cancellation or panic that follows it.
            Some(_) => self.is_job,
        };
        let has_failed = is_cut_short || self.has_failed.load(Ordering::Relaxed);
        Report { is_job: self.is_job, has_failed: has_failed && !self.is_term }
    }

    /// Marks the lock as lost, and stops its renewals.
    fn detach(&self) {
        self.belief.end(Lost::Released);
        self.keeper.stop();
        if let Some(lease) = &self.lease {
            lease.remove_grant(self.grant.token);
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.settled {
            return;
        }
        let lost = self.belief.lost_now();
        self.detach();
        // A grant that the service ended needs no release.
        if matches!(lost, Some(Lost::Ended { .. })) {
            return;
        }
        let (client, grant, report) = (self.client.clone(), self.grant.clone(), self.report(lost));
        let pending = self.pending.clone();
        drop(self.runtime.spawn(async move {
            client.release_or_retry(&grant.resource, grant.token, report).await;
            drop(pending);
        }));
    }
}
