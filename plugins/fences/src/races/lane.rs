//! One round of each race, on one resource.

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

/// A resource and its competing sessions. Its value counts the accepted writes.
#[derive(Debug)]
pub(crate) struct Lane<S> {
    pub(crate) resource: String,
    /// The highest token that was given out.
    pub(crate) token: u64,
    pub(crate) older: S,
    pub(crate) newer: S,
    pub(crate) third: S,
    /// Observes values and lock waits.
    pub(crate) watcher: S,
    /// The resource for `token-widths`, on the first lane only.
    pub(crate) widths_resource: WidthsResource,
}

impl<S: Session> Lane<S> {
    /// One round of `race`, the `number`th.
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
        count.unchecked = u64::from(stale && newer_first && accepted > 0);
        Ok(())
    }

    /// The older holder stops between two steps of its write, while the newer one takes its turn.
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

    /// The older write is sent and blocks on a lock, if the store has locks. Then the newer holder
    /// takes its turn.
    async fn on_the_wire(&mut self, number: u64, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        expect_accepted(seal(&mut self.older, old, count).await?, count);
        let before = read(&mut self.older, old, count).await?;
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

    /// Three holders at once, each with a token of its own.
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

    /// Two seals at once, the lower one once more after the higher, and then the lower one's write.
    async fn seals(&mut self, count: &mut Count) -> Result<(), Error> {
        let [old, new] = next_holders(&self.resource, &mut self.token);
        let before = read(&mut self.watcher, old, count).await?;
        let mut older_count = Count::default();
        let (_, newer) =
            join(seal(&mut self.older, old, &mut older_count), seal(&mut self.newer, new, count))
                .await;
        *count += older_count;
        expect_accepted(newer?, count);
        // A refusal and a no-op are both fine, as long as T_max does not fall.
        seal(&mut self.older, old, count).await?;
        let stale = write(&mut self.older, old, before + 1, count).await?;
        let seen = read(&mut self.newer, new, count).await?;
        let accepted = expect_accepted(write(&mut self.newer, new, seen + 1, count).await?, count);
        let after = read(&mut self.watcher, new, count).await?;
        count.balance(accepted, seen, after);
        count.through = u64::from(stale).max(count.through);
        Ok(())
    }

    /// The holder writes three times.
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

    /// Three writes with one token at once, where each token passes once.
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

/// Counts a refusal of the current holder as a fault. Returns 1 if accepted, else 0.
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

/// Drives `work` until it finishes or its session waits for a lock.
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
