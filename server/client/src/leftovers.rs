//! Retries in the background a failed call that should have freed something: a release, the end of
//! a lease, or the withdrawal of an acquire that the caller gave up. What such a call leaves in the
//! service is a *leftover*: it may still block a lock, and nobody uses it.
//!
//! The client cannot simply wait for the TTL, because a restart or a failover of the service gives
//! each grant its whole TTL again. So the retries go on until the service answers, or the client
//! has closed.

use crate::client::Client;
use crate::error::Error;
use crate::wire::Code;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;

/// The most leftovers that are retried, which is as many locks as one lease can have. Further
/// leftovers are left to expire with their TTL.
const LEFTOVERS_MAX: usize = 10_000;
/// How long one leftover is retried before the next gets its turn, so that a leftover that always
/// fails does not keep the others waiting.
const TURN_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed turn. A response that is not Leasehold's fails a call at once, and
/// would otherwise cause a busy loop.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Leftovers {
    /// Has one permit for each further leftover that may be added.
    room: Arc<Semaphore>,
    /// Only the leftover that holds this mutex sends requests, so that a service that has just come
    /// back is not flooded.
    turn: Mutex<()>,
}

impl Default for Leftovers {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(LEFTOVERS_MAX)), turn: Mutex::default() }
    }
}

impl Client {
    /// Retries `free` in the background after its first run has failed with `error`, unless that
    /// error is the service's final answer. `subject` names the lock in the log.
    pub(crate) fn free_later<F>(
        &self,
        subject: &str,
        error: &Error,
        free: impl Fn(Client) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), Error>> + Send,
    {
        let shutdown = &self.inner.shutdown;
        if is_final(error) {
            return shutdown.release_failed(subject, error);
        }
        let Ok(room) = Arc::clone(&self.inner.leftovers.room).try_acquire_owned() else {
            return shutdown.release_failed(subject, error);
        };
        tracing::warn!(resource = subject, %error, "releasing a lock failed, and is repeated in the background");

        let client = self.with_budget(TURN_MAX);
        let subject = subject.to_owned();
        let pending = shutdown.pending();
        drop(tokio::spawn(async move {
            let shutdown = &client.inner.shutdown;
            let outcome = tokio::select! {
                outcome = client.repeat_until_answered(free) => outcome,
                () = shutdown.over() => Err(Error::transport("the client is closed")),
            };
            if let Err(error) = outcome {
                shutdown.release_failed(&subject, &error);
            }
            drop((room, pending));
        }));
    }

    async fn repeat_until_answered<F>(&self, free: impl Fn(Client) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>>,
    {
        loop {
            let _turn = self.inner.leftovers.turn.lock().await;
            match free(self.clone()).await {
                Err(error) if !is_final(&error) => sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
    }
}

/// Whether the service itself has answered, and a retry would get the same answer.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } | Error::OutcomeUnknown { .. } | Error::Transport { .. } => false,
        // A wrong route gets `not_found` too. Only the answer for an unknown lease names a field.
        Error::Problem(problem) if problem.code == Code::NotFound => problem.field.is_some(),
        other => !matches!(other.code(), Some(Code::Shed | Code::RequestTimeout | Code::Internal)),
    }
}
