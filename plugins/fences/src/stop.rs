//! Cancels `fence test` in a way that still lets it clean up.
//!
//! The test repeats short contests between lock holders, called *rounds*. After a stop is
//! requested, it starts no new rounds. The running rounds get [`GRACE`] to finish, so that their
//! counts are complete. If the store hangs, they are aborted, and after twice that time so is any
//! other step of the test. The caller then runs the cleanup.

use crate::error::Error;
use serde::Serialize;
use std::time::Duration;
use tokio::sync::watch;

/// How long a running round may take to finish.
const GRACE: Duration = Duration::from_secs(3);

/// Why a test ended early.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stopped {
    /// `interrupted`, `time_limit`, or the code of an [`Error`].
    pub code: &'static str,
    /// What happened, for people.
    pub detail: String,
}

impl From<&Error> for Stopped {
    fn from(error: &Error) -> Self {
        Self { code: error.code(), detail: error.to_string() }
    }
}

/// A cancellation signal, shared by its clones.
#[derive(Debug, Clone)]
pub struct Stop(watch::Sender<Option<Stopped>>);

impl Default for Stop {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl Stop {
    /// Asks the test to finish its running rounds and clean up. `code` and `detail` become the
    /// reason in the report, unless a stop was already requested.
    pub fn ask(&self, code: &'static str, detail: &str) {
        self.0.send_if_modified(|why| {
            let first = why.is_none();
            why.get_or_insert_with(|| Stopped { code, detail: detail.to_owned() });
            first
        });
    }

    /// The reason of the first request to stop, if there was one.
    #[must_use]
    pub fn why(&self) -> Option<Stopped> {
        self.0.borrow().clone()
    }

    /// Whether a stop was requested.
    #[must_use]
    pub fn asked(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Runs `races`, and aborts them if they go on for too long after a request to stop. Returns
    /// why they ended early, which is either that request or their own error.
    pub(crate) async fn supervise(
        &self,
        races: impl Future<Output = Result<(), Error>>,
    ) -> Option<Stopped> {
        let outcome = tokio::select! {
            outcome = races => outcome,
            () = self.overdue() => Ok(()),
        };
        match outcome {
            Ok(()) => self.why(),
            Err(error) => Some(Stopped::from(&error)),
        }
    }

    /// Resolves when running rounds must be aborted.
    pub(crate) async fn given_up(&self) {
        self.asked_before(GRACE).await;
    }

    /// Resolves when all other work must be aborted too.
    async fn overdue(&self) {
        self.asked_before(2 * GRACE).await;
    }

    /// Resolves `grace` after a stop is requested.
    async fn asked_before(&self, grace: Duration) {
        let mut receiver = self.0.subscribe();
        // Cannot fail, since `self` is the sender.
        if receiver.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(grace).await;
    }
}
