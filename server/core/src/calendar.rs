//! Translates between *stamps*, which order the records and never fall, and *dates*, which are
//! times on the wall clock.
//!
//! The two are equal unless a leader's clock was set back. Say the clock was an hour ahead, and is
//! corrected from 13:00 to 12:00. The stamps cannot follow it back. If they stood still, no record
//! would age for an hour. So they go on from 13:00 at half speed, and the clock catches up with
//! them at 14:00. The calendar remembers where each set-back began, and so knows the date of each
//! stamp. The records that were stamped between 12:00 and 13:00 by the wrong clock all get the date
//! 12:00.
//!
//! A clock that wrongly falls behind looks just like one that was corrected. The error shows when
//! the clock later leaps forward to its former time, and the calendar then forgets the set-back.
//! The stamps ran at half speed meanwhile, so they have not passed that time. Stamps thus count no
//! period twice.
//!
//! That matters for the *token jump*, which raises the fencing tokens after a majority of the nodes
//! was down, by an amount that grows with the time passed. It is computed from stamps, so a clock
//! that flaps cannot use up the tokens.

use serde::{Deserialize, Serialize};

/// The clock must go back by more than this to count as a set-back. After a smaller step, the
/// stamps just stand still until the clock has caught up. The clocks of two leaders may differ by
/// this much, so a change of leader should not count as a set-back.
const SET_BACK_MIN_MS: u64 = 30_000;
/// The start of 2026. A clock that shows an earlier time is certainly wrong, so a step back to such
/// a time is not recorded as a correction.
const PLAUSIBLE_FROM_MS: u64 = 1_767_225_600_000;
/// After a set-back, stamps advance this many times slower than the clock.
///
/// The token jump is computed from stamps, so it is halved too. Half of its rate is still more than
/// any real cluster grants.
const SLOWDOWN: u64 = 2;
/// The most set-backs that are remembered. We keep several, because an operator may need several
/// attempts to correct a clock, and the later ones must not push out the first.
const SET_BACKS_MAX: usize = 4;

/// One step back of the wall clock: the newest stamp at that moment, and the date that the clock
/// was set to. The order of the fields is the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SetBack {
    pub(crate) stamp_ms: u64,
    pub(crate) date_ms: u64,
}

/// The last set-backs of the wall clock, newest first. They tell the date of each stamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar([Option<SetBack>; SET_BACKS_MAX]);

impl Calendar {
    /// The time on the wall clock that corresponds to a stamp. A later stamp never has an earlier
    /// date.
    #[must_use]
    pub fn date_of(&self, stamp_ms: u64) -> u64 {
        let mut latest_ms = stamp_ms;
        for set_back in self.set_backs() {
            let Some(since_ms) = stamp_ms.checked_sub(set_back.stamp_ms) else {
                latest_ms = latest_ms.min(set_back.date_ms);
                continue;
            };
            return latest_ms
                .min(set_back.date_ms.saturating_add(since_ms.saturating_mul(SLOWDOWN)));
        }
        latest_ms
    }

    /// The stamp that corresponds to a time on the wall clock: the last stamp whose date is not
    /// after `date_ms`.
    #[must_use]
    pub fn stamp_of(&self, date_ms: u64) -> u64 {
        let Some(set_back) = self.set_backs().find(|it| it.date_ms <= date_ms) else {
            return date_ms;
        };
        date_ms.max(set_back.stamp_ms.saturating_add((date_ms - set_back.date_ms) / SLOWDOWN))
    }

    /// Updates the calendar for a log entry that is written when the wall clock shows `now_ms` and
    /// the newest stamp is `newest_ms`.
    ///
    /// Forgets the set-backs that the clock has undone by a leap forward, and records a new one if
    /// the clock has gone back.
    #[must_use]
    pub fn at(mut self, newest_ms: u64, now_ms: u64) -> Self {
        // A leap forward undoes a set-back if it has at least 15/16 of its size. We do not ask for
        // the whole size, because a stuck hardware clock returns to a little before its former
        // time. A much lower threshold would take ordinary downtime for a leap.
        while self.has_leapt(newest_ms, now_ms, |step_ms| step_ms - step_ms / 16) {
            self = self.without_newest();
        }
        let is_set_back = self.date_of(newest_ms).saturating_sub(now_ms) > SET_BACK_MIN_MS;
        if is_set_back && now_ms >= PLAUSIBLE_FROM_MS {
            self.0.rotate_right(1);
            self.0[0] = Some(SetBack { stamp_ms: newest_ms, date_ms: now_ms });
        }
        self
    }

    /// Whether no set-back is on record, so that every stamp equals its date.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.0[0].is_none()
    }

    /// By how many milliseconds the clock was last set back.
    ///
    /// Returns `None` if there was no set-back, or if the clock was set to a date before
    /// `since_ms`. It is also `None` once the set-back is made up for: after a step from 13:00 to
    /// 12:00, that is when the newest stamp, `newest_ms`, has the date 13:00.
    #[must_use]
    pub fn set_back_since(&self, newest_ms: u64, since_ms: u64) -> Option<u64> {
        let set_back = self.0[0].filter(|it| it.date_ms >= since_ms)?;
        let former_ms = self.without_newest().date_of(set_back.stamp_ms);
        (self.date_of(newest_ms) < former_ms).then(|| former_ms.saturating_sub(set_back.date_ms))
    }

    /// Whether an idle leader must write a log entry only to keep the calendar right.
    ///
    /// The calendar learns the time from log entries alone. So an entry is needed when the clock
    /// has stepped. After a set-back, one is also needed whenever an eighth of the set-back's size
    /// has passed. Otherwise a long gap between two entries would look like a leap that undoes it.
    pub(crate) fn needs_entry(&self, newest_ms: u64, now_ms: u64) -> bool {
        self.at(newest_ms, now_ms) != *self
            || self.has_leapt(newest_ms, now_ms, |step_ms| step_ms / 8)
    }

    pub(crate) fn set_backs(&self) -> impl Iterator<Item = SetBack> {
        self.0.into_iter().flatten()
    }

    /// Whether `now_ms` is ahead of the newest stamp's date by more than `part` of the last
    /// set-back's size. False if there is no set-back that the clock has yet to make up for.
    fn has_leapt(&self, newest_ms: u64, now_ms: u64, part: fn(u64) -> u64) -> bool {
        let leap_ms = now_ms.saturating_sub(self.date_of(newest_ms));
        self.set_back_since(newest_ms, 0).is_some_and(|step_ms| leap_ms > part(step_ms))
    }

    fn without_newest(mut self) -> Self {
        self.0[0] = None;
        self.0.rotate_left(1);
        self
    }
}
