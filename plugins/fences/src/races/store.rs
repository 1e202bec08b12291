//! The interface between the races and a store.

use crate::error::Error;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) resource: &'a str,
    pub(crate) token: u64,
}

#[derive(Debug)]
pub(crate) enum StepResult<T> {
    Done(T),
    /// Holds the store's message.
    Refused(String),
    /// The transaction had no effect and must be retried.
    Again,
}

impl<T> StepResult<T> {
    pub(crate) fn map<U>(self, into: impl FnOnce(T) -> U) -> StepResult<U> {
        match self {
            Self::Done(value) => StepResult::Done(into(value)),
            Self::Refused(why) => StepResult::Refused(why),
            Self::Again => StepResult::Again,
        }
    }
}

/// One holder's connection. The default methods suit a store without locks or transactions.
pub(crate) trait Session {
    /// Records the token. `Done` where the schema has no seal.
    async fn seal(&mut self, holder: Holder<'_>) -> Result<StepResult<()>, Error>;

    /// Reads the resource's value.
    async fn read(&mut self, holder: Holder<'_>) -> Result<StepResult<i64>, Error>;

    /// The number of steps in a write, at least one.
    fn steps(&self) -> usize;

    /// Runs one step; the last one commits. After any result but `Done`, call `abandon`.
    async fn step(
        &mut self,
        number: usize,
        holder: Holder<'_>,
        value: i64,
    ) -> Result<StepResult<()>, Error>;

    /// Rolls back the open transaction, if any.
    async fn abandon(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Takes a write's locks until `abandon`: those of all steps if `wholly`, else of the last step
    /// where possible. Returns whether it holds them.
    async fn hold(&mut self, _: Holder<'_>, _: i64, _wholly: bool) -> Result<bool, Error> {
        Ok(false)
    }

    /// The session's id for `waits`. `None` in a store without locks.
    fn number(&self) -> Option<i32> {
        None
    }

    /// Whether the session with this number waits for a lock right now.
    async fn waits(&mut self, _number: i32) -> Result<bool, Error> {
        Ok(false)
    }
}
