//! The actions of one simulated lock holder in `fence test`: seal, read and write.
//!
//! To *seal* is to record the holder's token in the store. The data is a counter, which each write
//! raises by one. A store may answer any action with a request to retry, as PostgreSQL does after a
//! serialisation failure or a deadlock. The functions here retry until the store accepts or refuses
//! the action, and record what happened in a [`Count`].

use super::count::Count;
use super::store::{Holder, Session, StepResult};
use crate::error::Error;
use std::mem::take;
use std::time::{Duration, Instant};

/// How many times in a row the store may ask for a retry before the test gives up.
const AGAIN_MAX: u32 = 1_000;

/// The bounds of the sleep between a holder's read and its write.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A counter beyond this cannot be a count of the test's writes.
const VALUE_MAX: u64 = 1 << 53;

/// Whether a new holder seals or reads first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    SealFirst,
    /// The unsafe order, in which an older holder can still write between the read and the seal.
    /// The test uses it to show that it can detect lost updates.
    ReadFirst,
}

/// Seals, reads, and writes the value plus one. Returns whether the write was accepted.
pub(crate) async fn take_turn(
    session: &mut impl Session,
    holder: Holder<'_>,
    order: Order,
    count: &mut Count,
) -> Result<bool, Error> {
    let accepted =
        with_retries(session, count, async |it| attempt(it, holder, order).await).await?;
    Ok(count.writes(accepted))
}

/// One attempt of [`take_turn`].
async fn attempt(
    session: &mut impl Session,
    holder: Holder<'_>,
    order: Order,
) -> Result<StepResult<()>, Error> {
    if order == Order::SealFirst {
        match session.seal(holder).await? {
            StepResult::Done(()) => {}
            other => return Ok(other),
        }
    }
    let asked = Instant::now();
    let value = match session.read(holder).await? {
        StepResult::Done(value) => counted(value)?,
        StepResult::Refused(why) => return Ok(StepResult::Refused(why)),
        StepResult::Again => return Ok(StepResult::Again),
    };
    pause(asked.elapsed()).await;
    if order == Order::ReadFirst {
        match session.seal(holder).await? {
            StepResult::Done(()) => {}
            other => return Ok(other),
        }
    }
    steps(session, holder, value + 1, 0).await
}

/// In one of three calls, sleeps between a holder's read and its write, so that another holder can
/// seal and write meanwhile. The sleep grows with the store's round trip time. A fixed one would be
/// too short on a slow machine, where the unsafe races would then lose nothing.
async fn pause(round_trip: Duration) {
    if fastrand::u8(..).is_multiple_of(3) {
        tokio::time::sleep((round_trip * 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Records the holder's token. Returns whether the store accepted it.
pub(crate) async fn seal(
    session: &mut impl Session,
    holder: Holder<'_>,
    count: &mut Count,
) -> Result<bool, Error> {
    with_retries(session, count, async |it| it.seal(holder).await).await
}

/// Reads the counter. A refusal is an error, because a fence does not check reads.
pub(crate) async fn read(
    session: &mut impl Session,
    holder: Holder<'_>,
    count: &mut Count,
) -> Result<i64, Error> {
    for failures in 0..AGAIN_MAX {
        match session.read(holder).await? {
            StepResult::Done(value) => return counted(value),
            StepResult::Refused(why) => return Err(Error::Refused(format!("read: {why}"))),
            StepResult::Again => back_off(session, failures, count).await?,
        }
    }
    Err(too_many_retries())
}

/// Fails if the user's `--read` has returned a number that is too large to be the counter.
fn counted(value: i64) -> Result<i64, Error> {
    if value.unsigned_abs() <= VALUE_MAX {
        return Ok(value);
    }
    Err(Error::Usage(format!(
        "the fence test's read (--read) returned {value}, but must return the number of writes \
         since --setup initialised it to 0"
    )))
}

/// Writes `value`. Returns whether the store accepted the write.
pub(crate) async fn write(
    session: &mut impl Session,
    holder: Holder<'_>,
    value: i64,
    count: &mut Count,
) -> Result<bool, Error> {
    finish(session, holder, value, 0, count).await
}

/// Resumes a write at the step `from`. The steps are the write's statements and its commit, so that
/// a race can pause a holder between two of them. A retry starts at step 0 again, because its
/// transaction was rolled back. Returns whether the write was accepted.
pub(crate) async fn finish(
    session: &mut impl Session,
    holder: Holder<'_>,
    value: i64,
    mut from: usize,
    count: &mut Count,
) -> Result<bool, Error> {
    let accepted =
        with_retries(session, count, async |it| steps(it, holder, value, take(&mut from)).await)
            .await?;
    Ok(count.writes(accepted))
}

/// Runs the steps of a write, starting at step `from`, until one does not succeed.
async fn steps(
    session: &mut impl Session,
    holder: Holder<'_>,
    value: i64,
    from: usize,
) -> Result<StepResult<()>, Error> {
    for number in from..session.steps() {
        match session.step(number, holder, value).await? {
            StepResult::Done(()) => {}
            other => return Ok(other),
        }
    }
    Ok(StepResult::Done(()))
}

/// Repeats `work` until the store accepts or refuses it. Returns whether it was accepted.
async fn with_retries<S: Session>(
    session: &mut S,
    count: &mut Count,
    mut work: impl AsyncFnMut(&mut S) -> Result<StepResult<()>, Error>,
) -> Result<bool, Error> {
    for failures in 0..AGAIN_MAX {
        match work(session).await? {
            StepResult::Done(()) => return Ok(true),
            StepResult::Refused(why) => {
                count.refusal.get_or_insert(why);
                return session.abandon().await.map(|()| false);
            }
            StepResult::Again => back_off(session, failures, count).await?,
        }
    }
    Err(too_many_retries())
}

/// Rolls back before a retry. After repeated `failures` it also sleeps for a random time, so that
/// competing holders do not keep aborting each other.
async fn back_off(
    session: &mut impl Session,
    failures: u32,
    count: &mut Count,
) -> Result<(), Error> {
    count.retries += 1;
    session.abandon().await?;
    if failures > 3 {
        let most = u64::from(failures.min(100)) * 100;
        tokio::time::sleep(Duration::from_micros(fastrand::u64(0..=most))).await;
    }
    Ok(())
}

fn too_many_retries() -> Error {
    Error::Refused(format!(
        "the fence test gave up: the store asked for a retry {AGAIN_MAX} times in a row \
         (serialization failure or deadlock)"
    ))
}
