//! Frees in the background what an outage has kept this client from freeing.
//!
//! No clock can tell that a grant is gone, because a restart or a failover gives it its whole TTL
//! again. So the attempts go on until the service answers, or the client has closed.

use crate::client::Client;
use crate::error::Error;
use crate::wire::Code;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;

/// As many locks as one lease can have. Further ones end with their TTL.
const LEFTOVERS_MAX: usize = 10_000;
/// The limit of one turn, so that a leftover which always fails does not keep the others waiting.
const TURN_MAX: Duration = Duration::from_secs(5);
/// A foreign answer fails at once, and would otherwise make a busy loop.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Leftovers {
    room: Arc<Semaphore>,
    /// They take turns, so that a service that returns is not met by a flood.
    turn: Mutex<()>,
}

impl Default for Leftovers {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(LEFTOVERS_MAX)), turn: Mutex::default() }
    }
}

impl Client {
    /// Repeats `free`, whose first attempt has failed with `error`, unless that is the service's last word.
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

/// Whether the service itself has answered, and a repeat would get the same.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } | Error::OutcomeUnknown { .. } | Error::Transport { .. } => false,
        // A wrong route gets `not_found` too. Only the answer for an unknown lease names a field.
        Error::Problem(problem) if problem.code == Code::NotFound => problem.field.is_some(),
        other => !matches!(other.code(), Some(Code::Shed | Code::RequestTimeout | Code::Internal)),
    }
}
