//! Lets concurrent requests share one piece of work, such as a round of heartbeats to a quorum.
//!
//! One task runs the work in *rounds*, one after the other. A round serves only the requests that
//! arrived before it began, because the result of an earlier round could be outdated for a later
//! request. So a request waits for at most two rounds: the one in progress, and its own.

use crate::answer::Failure;
use crate::runtime;
use futures_util::FutureExt as _;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use tokio::sync::{mpsc, oneshot};

/// The most requests that may wait for a round. Further requests fail as overloaded.
const WAITING_MAX: usize = 65_536;

/// Work whose result serves every request that arrived before it began.
pub(crate) trait Round<Q>: Send + 'static {
    type Output: Clone + Send + 'static;

    /// Runs one round with the input of the newest request.
    fn run(&mut self, newest: Q) -> impl Future<Output = Self::Output> + Send;
}

type Request<Q, A> = (Q, oneshot::Sender<A>);

/// A handle to the task that runs the rounds.
#[derive(Debug, Clone)]
pub(crate) struct Rounds<Q, A> {
    requests: mpsc::Sender<Request<Q, A>>,
}

impl<Q: Send + 'static, A: Clone + Send + 'static> Rounds<Q, A> {
    /// Starts the task, which ends when the last handle is dropped.
    pub(crate) fn start(round: impl Round<Q, Output = A>) -> Self {
        let (requests, waiting) = mpsc::channel(WAITING_MAX);
        runtime::spawn(run(round, waiting));
        Self { requests }
    }

    /// Returns the result of a round that began after this call.
    pub(crate) async fn ask(&self, question: Q) -> Result<A, Failure> {
        let (ask, answer) = oneshot::channel();
        self.requests.try_send((question, ask)).map_err(|_| Failure::Overloaded)?;
        answer.await.map_err(|_| Failure::ShuttingDown)
    }
}

async fn run<Q, A: Clone>(
    mut round: impl Round<Q, Output = A>,
    mut waiting: mpsc::Receiver<Request<Q, A>>,
) {
    while let Some((mut newest, first)) = waiting.recv().await {
        let mut served = vec![first];
        while let Ok((question, next)) = waiting.try_recv() {
            newest = question;
            served.push(next);
        }
        // If a round panics, its requests fail but the task goes on. The leader expires leases only
        // after such a round, so without the task no lease would ever end.
        let Ok(answer) = AssertUnwindSafe(round.run(newest)).catch_unwind().await else { continue };
        for ask in served {
            let _ = ask.send(answer.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Divides;

    impl Round<u64> for Divides {
        type Output = u64;

        async fn run(&mut self, by: u64) -> u64 {
            12 / by
        }
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_round() {
        let rounds = Rounds::start(Divides);
        assert!(rounds.ask(0).await.is_err());
        assert_eq!(rounds.ask(4).await.ok(), Some(3));
    }

    /// Each round blocks until the test releases it, then returns its input.
    struct Held {
        begun: mpsc::UnboundedSender<oneshot::Sender<()>>,
    }

    impl Round<u64> for Held {
        type Output = u64;

        async fn run(&mut self, newest: u64) -> u64 {
            let (go_on, held) = oneshot::channel();
            self.begun.send(go_on).expect("the test looks");
            held.await.expect("the test lets it go");
            newest
        }
    }

    #[tokio::test]
    async fn all_who_came_during_a_round_are_served_by_the_next_one() {
        let (begun, mut rounds_begun) = mpsc::unbounded_channel();
        let rounds = Rounds::start(Held { begun });
        let ask = |question| {
            let rounds = rounds.clone();
            tokio::spawn(async move { rounds.ask(question).await })
        };
        let first = ask(0);
        let held = rounds_begun.recv().await.expect("a round begins");
        let later: Vec<_> = (1..=12).map(ask).collect();
        while rounds.requests.capacity() > WAITING_MAX - 12 {
            tokio::task::yield_now().await;
        }
        held.send(()).expect("it is held");
        assert!(matches!(first.await, Ok(Ok(0))));
        rounds_begun.recv().await.expect("another begins").send(()).expect("it is held");
        for asked in later {
            assert!(matches!(asked.await, Ok(Ok(12))));
        }
        assert!(rounds_begun.try_recv().is_err(), "one for all of them");
    }
}
