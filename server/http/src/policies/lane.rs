//! Bounds one kind of slow work: a few run, some wait, the rest are refused at once.

use crate::gate::{Seat, Seats};
use leasehold_convert::ApiError;
use leasehold_node::Failure;
use tokio::sync::oneshot;

pub(super) struct Lane {
    running: Seats,
    waiting: Seats,
}

/// The right to run. It stays with the work, also if the client leaves.
pub(super) struct Pass {
    _running: Seat,
}

impl Lane {
    pub(super) fn new(what: &'static str, running: usize, waiting: usize) -> Self {
        let seats = |max| Seats::new("policies", what, max);
        Self { running: seats(running), waiting: seats(waiting) }
    }

    pub(super) async fn enter(&self) -> Result<Pass, ApiError> {
        let _waiting = self.waiting.take()?;
        Ok(Pass { _running: self.running.wait().await })
    }
}

impl Pass {
    /// Runs `work` on a new thread. A runtime's blocking pool would make the node's stop wait for it.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Self), ApiError> {
        let (done, result) = oneshot::channel();
        let thread = std::thread::Builder::new().name("policy-work".to_owned());
        thread.spawn(move || drop(done.send((work(), self)))).map_err(|_| Failure::Overloaded)?;
        result.await.map_err(|_| {
            ApiError::internal(
                "a policy operation failed with an internal error (panic)".to_owned(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use leasehold_wire::api::Code;

    #[tokio::test]
    async fn abandoned_work_keeps_its_place_and_a_full_lane_refuses_at_once() {
        let lane = Lane::new("jobs", 1, 1);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let pass = lane.enter().await.expect("it is free");
        assert!(pass.run(move || finished.recv()).now_or_never().is_none());

        let mut second = Box::pin(lane.enter());
        assert!((&mut second).now_or_never().is_none(), "the first still runs");
        let third = lane.enter().now_or_never().and_then(Result::err).expect("a refusal");
        assert_eq!(third.problem.code, Code::Overloaded);
        drop(finish);
        second.await.expect("the first has ended");
    }
}
