//! Scheduled jobs. A *job* is a lock whose last runs the service remembers, so that it can refuse a
//! second run. The client only says which run it asks for, and how the work has ended.

use super::{Acquire, Basis};
use crate::encode::{ms, now};
use crate::error::Error;
use crate::guard::Guard;
use crate::nesting;
use crate::validity::Lost;
use leasehold_wire::api::{Mode, RunRequest};
use std::time::Duration;

impl Acquire {
    /// Makes the lock a job that runs only once for this period: 1 to 64 bytes, such as today's
    /// date. See [`Acquire::run_if_free`].
    pub fn period(mut self, period: impl Into<String>) -> Self {
        self.job.get_or_insert_default().period = Some(period.into().into());
        self
    }

    /// Makes the lock a job whose failed and lost runs may be repeated. By default every run
    /// counts, because a failed run may have done half of its work.
    pub fn until_success(mut self) -> Self {
        self.job.get_or_insert_default().until_success = true;
        self
    }

    /// Makes the lock a job that the service reports as overdue if no run that began within this
    /// time has succeeded.
    pub fn alert_after(mut self, alert_after: Duration) -> Self {
        self.job.get_or_insert_default().alert_after_ms = Some(ms(alert_after));
        self
    }

    /// Sets all options of a job. It is public for `leasehold exec`, which derives the period and
    /// the due time from one reading of the clock.
    #[doc(hidden)]
    pub fn job(self, job: RunRequest<'static>) -> Self {
        Self { job: Some(Box::new(job)), ..self }
    }

    /// Runs the task under the lock, unless the lock is held or the job has already run. This is
    /// meant for a scheduled job that several machines start at about the same time.
    ///
    /// The service refuses another run within `at_least` of this one's start, even if this process
    /// dies. With an `at_least` of zero, and none of [`Acquire::period`],
    /// [`Acquire::until_success`] and [`Acquire::alert_after`], this is a plain try and no job.
    ///
    /// The lock is released as soon as the task ends. The run has failed if the task panics, is
    /// cancelled, loses the lock or calls [`Guard::fail`]. **The client cannot look into the task's
    /// value, so an `Err` counts as a success unless the task calls `fail`:**
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold_client::Error> {
    /// # let client = leasehold_client::testing::Fake::new().client();
    /// # let reconcile = async |_token: u64| Err::<(), _>("the bank is down");
    /// let job = client.acquire("reconcile").period("2027-01-08").until_success();
    /// let ran = job.run_if_free(Duration::ZERO, async |guard| {
    ///     reconcile(guard.token()).await.inspect_err(|_| guard.fail())
    /// });
    /// assert_eq!(ran.await?, Some((Err("the bank is down"), None)));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Returns the task's value, together with the reason if the lock was lost before the task
    /// ended. Returns `None` if the task did not run.
    ///
    /// # Errors
    /// Like [`Acquire::guard`], except that a held lock is no error. A job fails with
    /// [`Error::Invalid`] if it has a wait, a shared lock, permits or a lease.
    pub async fn run_if_free<T>(
        mut self,
        at_least: Duration,
        task: impl AsyncFnOnce(&Guard) -> T,
    ) -> Result<Option<(T, Option<Lost>)>, Error> {
        if !at_least.is_zero() {
            self.job.get_or_insert_default().at_least_ms = Some(ms(at_least));
        }
        let client = self.client.clone();
        let mut guard = match self.guard().await {
            Err(Error::Held(_) | Error::WaitTimeout(_) | Error::WouldDeadlock(_)) => {
                return Ok(None);
            }
            guard => guard?,
        };
        guard.fails_on_drop = true;
        let value = nesting::inside(client, &guard, task(&guard)).await;
        let lost = guard.belief().lost_now();
        // Wait for the release, or a program that ends here would leave a lost run. A failed
        // release is logged and repeated.
        let _ = guard.release().await;
        Ok(Some((value, lost)))
    }

    /// Checks the options of a job, and fixes its due time, which must be the same in all attempts.
    pub(super) fn prepare_job(&mut self) -> Result<(), Error> {
        let is_shared = self.wanted_mode() == Mode::Shared;
        let Some(job) = &mut self.job else { return Ok(()) };
        let conflicts = [
            ("wait", !self.wait.is_zero()),
            ("permits", self.permits.is_some()),
            ("shared", is_shared),
            ("lease", !matches!(self.basis, Basis::Ttl(_))),
        ];
        if let Some((option, _)) = conflicts.into_iter().find(|(_, is_given)| *is_given) {
            let detail = format!(
                "`{option}` cannot be combined with `at_least`, `period`, `until_success` or \
                 `alert_after`, because a job tries once for an exclusive lock with its own TTL; \
                 to keep another kind of lock for a minimum time, sleep inside the lock"
            );
            return Err(Error::invalid(option, detail));
        }
        job.due_at.get_or_insert_with(|| now().to_string().into());
        // These options are for a request that can wait.
        (self.claim, self.hold_target, self.keep_place) = (None, None, false);
        Ok(())
    }
}

/// Adds the upgrade step to the refusal of a node that does not know the field `job`.
pub(super) fn explain(error: &mut Error) {
    if let Error::Invalid(problem) = error
        && problem.field.as_deref() == Some("job")
    {
        problem.allowed = None;
        problem.detail = "the service cannot run jobs yet: upgrade every node, and wait until \
                          `leasehold cluster status` shows command version 9"
            .into();
    }
}
