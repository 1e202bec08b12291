//! The counters of one race of `fence test`, in which stale and current lock holders compete to
//! increment a number in the store. A race repeats the same contest for many *rounds*. To *seal* is
//! to record a new holder's token in the store before that holder reads.

use std::ops::AddAssign;

/// The result of one or more rounds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) rounds: u64,
    pub(crate) writes: u64,
    pub(crate) refused: u64,
    /// Transactions retried after a serialisation failure or deadlock.
    pub(crate) retries: u64,
    /// Writes that got through the fence: stale writes that were accepted, plus accepted writes
    /// that were later lost.
    pub(crate) through: u64,
    /// Stale writes that were accepted even after a newer holder had written. They show that the
    /// write does not compare tokens at all.
    pub(crate) unchecked: u64,
    /// Refused writes and seals of the current holder.
    pub(crate) denied: u64,
    /// The failed rounds of the race `token-widths`, which tries tokens of different sizes.
    pub(crate) wrong: u64,
    /// The older and the newer token of the first failed round of `token-widths`.
    pub(crate) crossing: Option<(u64, u64)>,
    /// The store's message for one of the refusals, to quote in the report.
    pub(crate) refusal: Option<String>,
}

impl Count {
    /// Counts a write, and returns `accepted`.
    pub(crate) fn writes(&mut self, accepted: bool) -> bool {
        self.writes += 1;
        self.refused += u64::from(!accepted);
        accepted
    }

    /// Compares the stored number `before` and `after` a round with the round's `accepted` writes.
    /// Each should have added one, so any difference is counted in `through`.
    pub(crate) fn balance(&mut self, accepted: u64, before: i64, after: i64) {
        let missing = i64::try_from(accepted).unwrap_or(i64::MAX) - (after - before);
        self.through += missing.unsigned_abs();
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.rounds += other.rounds;
        self.writes += other.writes;
        self.refused += other.refused;
        self.retries += other.retries;
        self.through += other.through;
        self.unchecked += other.unchecked;
        self.denied += other.denied;
        self.wrong += other.wrong;
        if self.crossing.is_none() {
            self.crossing = other.crossing;
            // Keep the message from the same round as `crossing`, because the report quotes them
            // together.
            self.refusal = other.refusal.or(self.refusal.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_in_either_direction_got_through() {
        let lost = |accepted, before, after| {
            let mut count = Count::default();
            count.balance(accepted, before, after);
            count.through
        };
        assert_eq!(lost(3, 10, 13), 0);
        assert_eq!(lost(3, 10, 11), 2);
        assert_eq!(lost(0, 10, 11), 1, "a refused write that took effect is one as well");
    }
}
