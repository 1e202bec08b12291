//! An in-memory service, for tests of code that takes locks.

use crate::client::Client;
use crate::memory::Memory;
use crate::wire::{Code, Problem};
use std::sync::Arc;

/// An in-memory service that gives out real [`Client`]s, which need no server.
///
/// Tokens rise, and holders exclude each other. But locks never expire, and there are no policies
/// and no watches. The only supported read is that of one lock's holders, as by [`Client::leader`].
/// The only deadlock that it detects is a wait for a lock that the caller itself is known to hold.
/// It refuses a second run of a job as the service does, by the wall clock and not by Tokio's.
///
/// ```
/// # use leasehold_client::{Error, State, testing::Fake};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Error> {
/// let fake = Fake::new();
/// let guard = fake.client().acquire("invoice/42").await?;
/// fake.lose("invoice/42");
/// assert_eq!(guard.state(), State::Lost);
///
/// fake.refuse("invoice/42");
/// assert!(matches!(fake.client().acquire("invoice/42").await, Err(Error::Held(_))));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Fake {
    memory: Arc<Memory>,
}

impl Fake {
    /// A service in which every lock is free.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Derives tokens from the clock instead of counting from 1. They then keep rising from one
    /// test to the next, so a real fenced database accepts them.
    ///
    /// Use this only with a test database, because that database afterwards refuses the tokens of a
    /// real service as stale.
    #[must_use]
    pub fn clock_tokens(self) -> Self {
        self.memory.use_clock_tokens();
        self
    }

    /// A new client with a client id of its own.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::builder().in_memory(Arc::clone(&self.memory))
    }

    /// Refuses the lock as held, until [`Fake::allow`].
    pub fn refuse(&self, resource: &str) {
        self.refuse_with(resource, Problem::new(409, Code::Held, format!("{resource} is held")));
    }

    /// Refuses the lock with this problem. The client retries a 503 for its whole budget.
    pub fn refuse_with(&self, resource: &str, problem: Problem<'static>) {
        self.memory.set_refusal(resource, Some(problem));
    }

    /// Undoes [`Fake::refuse`] or [`Fake::refuse_with`] for this lock.
    pub fn allow(&self, resource: &str) {
        self.memory.set_refusal(resource, None);
    }

    /// Takes the lock from its holders, whose guards are lost at once. Returns whether it had any.
    pub fn lose(&self, resource: &str) -> bool {
        self.memory.force(resource)
    }

    /// The names of the locks that are held, sorted.
    #[must_use]
    pub fn held(&self) -> Vec<String> {
        self.memory.held()
    }
}
