//! One holder's seal, read and write, with retries.

use super::count::Count;
use super::store::{Holder, Session, StepResult};
use crate::error::Error;
use std::mem::take;
use std::time::{Duration, Instant};

/// The limit on consecutive serialisation failures.
const AGAIN_MAX: u32 = 1_000;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);

const VALUE_MAX: u64 = 1 << 53;

/// In which order a new holder begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    SealFirst,
    /// The wrong one, to show what it loses.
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

/// Pauses at random, for long enough that another holder can seal and write meanwhile.
async fn pause(round_trip: Duration) {
    if fastrand::u8(..).is_multiple_of(3) {
        tokio::time::sleep((round_trip * 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Returns whether the seal was accepted.
pub(crate) async fn seal(
    session: &mut impl Session,
    holder: Holder<'_>,
    count: &mut Count,
) -> Result<bool, Error> {
    with_retries(session, count, async |it| it.seal(holder).await).await
}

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

/// Refuses a value too large to be a count of writes.
fn counted(value: i64) -> Result<i64, Error> {
    if value.unsigned_abs() <= VALUE_MAX {
        return Ok(value);
    }
    Err(Error::Usage(format!(
        "the fence test's read (--read) returned {value}, but must return the number of writes \
         since --setup initialised it to 0"
    )))
}

/// Returns whether the write was accepted.
pub(crate) async fn write(
    session: &mut impl Session,
    holder: Holder<'_>,
    value: i64,
    count: &mut Count,
) -> Result<bool, Error> {
    finish(session, holder, value, 0, count).await
}

/// Resumes a write at step `from`; a retry starts at step 0. Returns whether it was accepted.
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

/// Backs off after repeated failures, so that one contender succeeds.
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
