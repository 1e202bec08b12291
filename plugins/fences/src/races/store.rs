//! What the races of `fence test` need from a store. PostgreSQL and Redis each implement
//! [`Session`].
//!
//! In a race, simulated lock holders compete to increment a counter. A holder *seals* (records its
//! token in the store), reads the counter, and writes it. A write consists of *steps*, such as the
//! statements of a transaction and its commit, so that a race can pause a holder between two steps.

use crate::error::Error;

/// A simulated holder of the lock `resource`, with its fencing token.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) resource: &'a str,
    pub(crate) token: u64,
}

/// The store's answer to a seal, a read or one step of a write.
#[derive(Debug)]
pub(crate) enum StepResult<T> {
    Done(T),
    /// The fence refused the token, with this message.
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
    /// Records the holder's token. Returns `Done` at once if the statements under test have no
    /// seal.
    async fn seal(&mut self, holder: Holder<'_>) -> Result<StepResult<()>, Error>;

    /// Reads the resource's counter.
    async fn read(&mut self, holder: Holder<'_>) -> Result<StepResult<i64>, Error>;

    /// The number of steps in a write, at least one.
    fn steps(&self) -> usize;

    /// Runs the step `number` of a write that sets the counter to `value`. The last step commits.
    /// After any result but `Done`, the caller must call `abandon`.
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

    /// Takes the database locks that a write needs, and keeps them until `abandon`, so that another
    /// session's write blocks. With `wholly` it takes the locks of all steps. Otherwise it takes
    /// only those of the last statement, if possible, so that the other write blocks after its
    /// token check. Returns whether it holds the locks.
    async fn hold(&mut self, _: Holder<'_>, _: i64, _wholly: bool) -> Result<bool, Error> {
        Ok(false)
    }

    /// The id by which another session can ask, with `waits`, whether this session is blocked.
    /// `None` in a store without locks.
    fn number(&self) -> Option<i32> {
        None
    }

    /// Whether the session with this number waits for a lock right now.
    async fn waits(&mut self, _number: i32) -> Result<bool, Error> {
        Ok(false)
    }
}
