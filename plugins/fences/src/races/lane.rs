//! Plays one round of each race of `fence test`, on one resource.
//!
//! The resource's value is a counter. A lock holder *seals* (records its token in the store), reads
//! the counter, and writes it back plus one. These three steps are its *turn*. A round gives rising
//! tokens to up to three holders, and interleaves their steps. The holder with the highest token is
//! the current one, and must never be refused: `expect_accepted` counts such a refusal as a fault.
//!
//! With a correct fence, the counter rises by exactly the number of accepted writes. Any difference
//! is counted as writes that *got through*, and so is a write that is accepted after a newer
//! holder's seal has completed.

use super::Race;
use super::count::Count;
use super::holder::{Order, finish, read, seal, take_turn, write};
use super::store::{Holder, Session, StepResult};
use super::widths::WidthsResource;
use crate::error::Error;
use futures_util::future::{MaybeDone, join, join3, maybe_done};
use std::pin::{Pin, pin};
use std::time::Duration;

/// How often to poll whether a session waits for a lock.
const ASK_EVERY: Duration = Duration::from_micros(300);

/// A resource, and the sessions that compete for it. Lanes run in parallel.
#[derive(Debug)]
pub(crate) struct Lane<S> {
    pub(crate) resource: String,
    /// The highest token that a holder on this lane has had so far.
    pub(crate) token: u64,
    pub(crate) older: S,
    pub(crate) newer: S,
    /// A third holder. In `on_the_wire`, it holds the database lock that blocks the older write.
    pub(crate) third: S,
    /// Never writes. It reads the counter, and asks whether another session waits for a lock.
    pub(crate) watcher: S,
    /// The separate resource for the race `token-widths`. Only the first lane has a real one.
    pub(crate) widths_resource: WidthsResource,
}

impl<S: Session> Lane<S> {
    /// Plays the round `number` of `race`. Some races vary their order of events with that number.
    pub(crate) async fn round(&mut self, race: Race, number: u64) -> Result<Count, Error> {
        let mut count = Count { rounds: 1, ..Count::default() };
        match race {
            Race::Paused => self.paused(number, &mut count).await?,
            Race::Stopped => self.stopped(number, &mut count).await?,
            Race::OnTheWire => self.on_the_wire(number, &mut count).await?,
            Race::Updates => self.updates(Order::SealFirst, &mut count).await?,
            Race::ReadFirst => self.updates(Order::ReadFirst, &mut count).await?,
            Race::Seals => self.seals(&mut count).await?,
            Race::Widths => self.widths(number, &mut count).await?,
            Race::Equal => self.equal(&mut count).await?,
            Race::Once => self.once(&mut count).await?,
        }
        Ok(count)
    }

    /// The older holder has read and is paused. The newer one seals, reads, and writes before or
    /// after the older one wakes up and writes.
    async fn paused(&mut self, number: u64, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.older, old, count).await?, count);
        let before = read(&mut self.older, old, count).await?;
        expect_accepted(seal(&mut self.newer, new, count).await?, count);
        let seen = read(&mut self.newer, new, count).await?;
        let mut accepted = 0;
        let newer_first = number.is_multiple_of(2);
        if newer_first {
            accepted += expect_accepted(write(&mut self.newer, new, seen + 1, count).await?, count);
        }
        let stale = write(&mut self.older, old, before + 1, count).await?;
        if !newer_first {
            accepted += expect_accepted(write(&mut self.newer, new, seen + 1, count).await?, count);
        }
        let after = read(&mut self.newer, new, count).await?;
        count.balance(accepted, before, after);
        count.through = u64::from(stale).max(count.through);
        // A stale write that is accepted even after the newer holder has written shows that the
        // write does not compare tokens at all.
        count.unchecked = u64::from(stale && newer_first && accepted > 0);
        Ok(())
    }

    /// The older holder pauses between two steps of its write, for example before its commit. The
    /// newer holder then takes its turn, until it has finished or is blocked by the older one's
    /// database locks, and the older holder resumes. The older write may be accepted, as long as no
    /// update is lost. Successive rounds pause at different steps.
    async fn stopped(&mut self, number: u64, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.older, old, count).await?, count);
        let before = read(&mut self.older, old, count).await?;
        let between = self.older.steps().saturating_sub(1).max(1) as u64;
        let stop_at = usize::try_from(number % between).unwrap_or(0) + 1;
        let Some(begun) = begin(&mut self.older, old, before + 1, stop_at, count).await? else {
            return Ok(());
        };
        let mut newer_count = Count::default();
        let number = self.newer.number();
        let (stale, newer) = {
            let mut newer = pin!(maybe_done(take_turn(
                &mut self.newer,
                new,
                Order::SealFirst,
                &mut newer_count
            )));
            until_it_waits(newer.as_mut(), &mut self.watcher, number).await?;
            let rest = finish(&mut self.older, old, before + 1, begun, count);
            let (stale, newer) = join(rest, complete(newer)).await;
            (stale?, newer?)
        };
        *count += newer_count;
        let accepted = u64::from(stale) + expect_accepted(newer, count);
        let after = read(&mut self.newer, new, count).await?;
        count.balance(accepted, before, after);
        Ok(())
    }

    /// The older holder's write has reached the store, but waits there for a database lock that the
    /// third session holds. The newer holder takes its turn, and then the lock is released. This
    /// finds a fence that checks the token before such a wait, and writes after it. In a store
    /// without locks, the two holders simply run at once.
    async fn on_the_wire(&mut self, number: u64, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.older, old, count).await?, count);
        let before = read(&mut self.older, old, count).await?;
        // In odd rounds, the third session takes the locks of all steps of a write. In even rounds
        // it takes only those of the last statement, so that the older write blocks after its token
        // check.
        let wholly = !number.is_multiple_of(2);
        let held = self.third.hold(old, before, wholly).await?;
        let mut newer_count = Count::default();
        let (stale, newer) = {
            let numbers = (self.older.number(), self.newer.number());
            let mut stale = pin!(maybe_done(write(&mut self.older, old, before + 1, count)));
            let mut newer = pin!(maybe_done(take_turn(
                &mut self.newer,
                new,
                Order::SealFirst,
                &mut newer_count
            )));
            if held {
                until_it_waits(stale.as_mut(), &mut self.watcher, numbers.0).await?;
                until_it_waits(newer.as_mut(), &mut self.watcher, numbers.1).await?;
                self.third.abandon().await?;
            }
            let (stale, newer) = join(complete(stale), complete(newer)).await;
            (stale?, newer?)
        };
        *count += newer_count;
        let accepted = u64::from(stale) + expect_accepted(newer, count);
        let after = read(&mut self.newer, new, count).await?;
        count.balance(accepted, before, after);
        Ok(())
    }

    /// Three holders with different tokens take their turns at once.
    async fn updates(&mut self, order: Order, count: &mut Count) -> Result<(), Error> {
        let [first, second, last] = next_holders(&self.resource, &mut self.token);
        let before = read(&mut self.watcher, first, count).await?;
        let mut counts = [(); 3].map(|()| Count::default());
        let [one, two, three] = &mut counts;
        let (one, two, three) = join3(
            take_turn(&mut self.older, first, order, one),
            take_turn(&mut self.newer, second, order, two),
            take_turn(&mut self.third, last, order, three),
        )
        .await;
        let accepted = u64::from(one?) + u64::from(two?) + expect_accepted(three?, count);
        for one in counts {
            *count += one;
        }
        let after = read(&mut self.watcher, last, count).await?;
        count.balance(accepted, before, after);
        Ok(())
    }

    /// Two holders seal at once. The older one then seals again and writes. If a seal can lower the
    /// recorded token, that stale write is accepted.
    async fn seals(&mut self, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        let before = read(&mut self.watcher, old, count).await?;
        let mut older_count = Count::default();
        let (_, newer) =
            join(seal(&mut self.older, old, &mut older_count), seal(&mut self.newer, new, count))
                .await;
        *count += older_count;
        expect_accepted(newer?, count);
        // This seal may be refused or ignored. It only must not lower the recorded token.
        seal(&mut self.older, old, count).await?;
        let stale = write(&mut self.older, old, before + 1, count).await?;
        let seen = read(&mut self.newer, new, count).await?;
        let accepted = expect_accepted(write(&mut self.newer, new, seen + 1, count).await?, count);
        let after = read(&mut self.watcher, new, count).await?;
        count.balance(accepted, seen, after);
        count.through = u64::from(stale).max(count.through);
        Ok(())
    }

    /// One holder writes three times with the same token. All three writes must be accepted.
    async fn equal(&mut self, count: &mut Count) -> Result<(), Error> {
        let [new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.newer, new, count).await?, count);
        let before = read(&mut self.newer, new, count).await?;
        let mut accepted = 0;
        for _ in 0..3 {
            let seen = read(&mut self.newer, new, count).await?;
            accepted += expect_accepted(write(&mut self.newer, new, seen + 1, count).await?, count);
        }
        let after = read(&mut self.newer, new, count).await?;
        count.balance(accepted, before, after);
        Ok(())
    }

    /// Three sessions write at once with the same token, through a fence that allows one write per
    /// token. Exactly one write must be accepted.
    async fn once(&mut self, count: &mut Count) -> Result<(), Error> {
        let [new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.newer, new, count).await?, count);
        let before = read(&mut self.newer, new, count).await?;
        let mut counts = [(); 3].map(|()| Count::default());
        let [one, two, three] = &mut counts;
        let (one, two, three) = join3(
            write(&mut self.older, new, before + 1, one),
            write(&mut self.newer, new, before + 1, two),
            write(&mut self.third, new, before + 1, three),
        )
        .await;
        let accepted = u64::from(one?) + u64::from(two?) + u64::from(three?);
        for one in counts {
            *count += one;
        }
        count.through += accepted.saturating_sub(1);
        expect_accepted(accepted > 0, count);
        Ok(())
    }
}

/// Holders with the next tokens, the oldest first.
fn next_holders<'a, const N: usize>(resource: &'a str, token: &mut u64) -> [Holder<'a>; N] {
    [(); N].map(|()| {
        *token += 1;
        Holder { resource, token: *token }
    })
}

/// Takes the result of a seal or write of the current holder, and counts a refusal as a fault of
/// the fence. Returns 1 if it was accepted, and otherwise 0.
pub(super) fn expect_accepted(accepted: bool, count: &mut Count) -> u64 {
    count.denied += u64::from(!accepted);
    u64::from(accepted)
}

/// Runs a write up to step `until`. Returns the step to resume at, or `None` if refused.
async fn begin(
    session: &mut impl Session,
    holder: Holder<'_>,
    value: i64,
    until: usize,
    count: &mut Count,
) -> Result<Option<usize>, Error> {
    for number in 0..until.min(session.steps()) {
        match session.step(number, holder, value).await? {
            StepResult::Done(()) => {}
            StepResult::Refused(_) => {
                session.abandon().await?;
                count.writes(false);
                expect_accepted(false, count);
                return Ok(None);
            }
            StepResult::Again => {
                session.abandon().await?;
                count.retries += 1;
                return Ok(Some(0));
            }
        }
    }
    Ok(Some(until))
}

/// Drives `work` until it finishes, or until `watcher` sees that the session with the id `number`
/// waits for a database lock. Without an id the store has no locks, so `work` runs to its end.
async fn until_it_waits<F: Future>(
    mut work: Pin<&mut MaybeDone<F>>,
    watcher: &mut impl Session,
    number: Option<i32>,
) -> Result<(), Error> {
    let Some(number) = number else {
        work.await;
        return Ok(());
    };
    loop {
        tokio::select! {
            biased;
            () = work.as_mut() => return Ok(()),
            waits = watcher.waits(number) => if waits? { return Ok(()) },
        }
        if tokio::time::timeout(ASK_EVERY, work.as_mut()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Finishes `work`, and returns whether its write was accepted.
async fn complete<F: Future<Output = Result<bool, Error>>>(
    mut work: Pin<&mut MaybeDone<F>>,
) -> Result<bool, Error> {
    work.as_mut().await;
    work.take_output().unwrap_or(Ok(false))
}
