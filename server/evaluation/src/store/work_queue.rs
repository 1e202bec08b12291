//! Limits one kind of slow work on policies, such as compiling uploads. A few jobs run at once, a
//! limited number wait, and any more are refused immediately.

use leasehold_convert::{ApiError, problem};
use leasehold_wire::api::{Code, Problem};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

pub(super) struct WorkQueue {
    /// The name of this kind of work, for the message of a refusal.
    what: &'static str,
    running: Arc<Semaphore>,
    waiting: Semaphore,
    waiting_max: usize,
}

/// The right to run one job. It is held until the job has finished, even if the client disconnects,
/// so that abandoned jobs count against the limit too.
pub(super) struct Permit {
    _running: OwnedSemaphorePermit,
}

impl WorkQueue {
    pub(super) fn new(what: &'static str, running_max: usize, waiting_max: usize) -> Self {
        let running = Arc::new(Semaphore::new(running_max));
        Self { what, running, waiting: Semaphore::new(waiting_max), waiting_max }
    }

    /// Waits for a permit, or fails at once if too many callers are waiting already.
    pub(super) async fn enter(&self) -> Result<Permit, ApiError> {
        let Ok(_waiting) = self.waiting.try_acquire() else {
            return Err(problem::busy("policies", self.what, self.waiting_max).into());
        };
        Ok(self.enter_even_if_full().await)
    }

    /// Waits for a permit however many callers are waiting. The caller must have a timeout of its
    /// own.
    pub(super) async fn enter_even_if_full(&self) -> Permit {
        let running = Arc::clone(&self.running).acquire_owned().await;
        Permit { _running: running.expect("the semaphore is never closed") }
    }
}

impl Permit {
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (result, _permit) = on_own_thread(move || (work(), self)).await?;
        Ok(result)
    }
}

/// Runs `work` on a new thread. Tokio's pool of blocking threads is not used, because the runtime's
/// shutdown would then wait for the work.
pub(super) async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("policy-work".to_owned());
    thread.spawn(move || drop(done.send(work()))).map_err(|error| {
        let detail = format!(
            "the node cannot start a thread for the policy ({error}): check its limits on address \
             space (`ulimit -v`) and on threads"
        );
        Problem::new(503, Code::PolicyUnavailable, detail)
    })?;
    result.await.map_err(|_| {
        ApiError::internal("a policy operation failed with an internal error (panic)".to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn abandoned_work_keeps_its_place_and_a_full_queue_refuses_at_once() {
        let queue = WorkQueue::new("jobs", 1, 1);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let permit = queue.enter().await.expect("it is free");
        assert!(permit.run(move || finished.recv()).now_or_never().is_none());

        let mut second = Box::pin(queue.enter());
        assert!((&mut second).now_or_never().is_none(), "the first still runs");
        let third = queue.enter().now_or_never().and_then(Result::err).expect("a refusal");
        assert_eq!(third.problem.code, Code::Overloaded);
        drop(finish);
        second.await.expect("the first has ended");
    }
}
