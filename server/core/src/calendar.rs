//! Translates between stamps, which order the records, and dates, which are times on the wall clock.
//!
//! The two are equal unless a leader's clock was set back. Stamps never fall, so from then on they
//! advance at half speed until the clock has caught up with them. The calendar remembers where that
//! began, and so knows the date of each stamp. Records from the future get the date of the set-back.
//!
//! A clock that is behind looks just like one that was corrected. It shows itself by leaping back to
//! its former time, which undoes the set-back. Because they were slow, the stamps have not passed that
//! time. So stamps count no time twice, and neither does the token jump, which is measured on them.

use serde::{Deserialize, Serialize};

/// After a smaller step back, stamps just stand still. The clocks of two leaders may differ by as much.
const SET_BACK_MIN_MS: u64 = 30_000;
/// A clock that shows a time before 2026 is certainly wrong.
const PLAUSIBLE_FROM_MS: u64 = 1_767_225_600_000;
/// The token jump keeps half of its rate, which is still above any real one.
const SLOWDOWN: u64 = 2;
/// A clock that is corrected in several attempts must not push out the first correction.
const SET_BACKS_MAX: usize = 4;

/// The stamp at which the clock was set back, and the date that it was set to. The order of fields is the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SetBack {
    pub(crate) stamp_ms: u64,
    pub(crate) date_ms: u64,
}

/// The last set-backs of the wall clock, newest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar([Option<SetBack>; SET_BACKS_MAX]);

impl Calendar {
    /// The date of a stamp. A later stamp never has an earlier date.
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

    /// The last stamp whose date is not after this one.
    #[must_use]
    pub fn stamp_of(&self, date_ms: u64) -> u64 {
        let Some(set_back) = self.set_backs().find(|it| it.date_ms <= date_ms) else {
            return date_ms;
        };
        date_ms.max(set_back.stamp_ms.saturating_add((date_ms - set_back.date_ms) / SLOWDOWN))
    }

    /// The calendar after an entry that is written at `now_ms`, when the newest stamp is `newest_ms`.
    #[must_use]
    pub fn at(mut self, newest_ms: u64, now_ms: u64) -> Self {
        // A hardware clock that is stuck returns to a little before its former time.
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

    /// Whether stamps and dates are the same.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.0[0].is_none()
    }

    /// The size of the last set-back, if the clock was set to `since_ms` or later and has not made up for it.
    #[must_use]
    pub fn set_back_since(&self, newest_ms: u64, since_ms: u64) -> Option<u64> {
        let set_back = self.0[0].filter(|it| it.date_ms >= since_ms)?;
        let former_ms = self.without_newest().date_of(set_back.stamp_ms);
        (self.date_of(newest_ms) < former_ms).then(|| former_ms.saturating_sub(set_back.date_ms))
    }

    /// Whether an idle leader must write an entry: to record a step, or so that its idle time is not
    /// taken for a leap.
    pub(crate) fn needs_entry(&self, newest_ms: u64, now_ms: u64) -> bool {
        self.at(newest_ms, now_ms) != *self
            || self.has_leapt(newest_ms, now_ms, |step_ms| step_ms / 8)
    }

    pub(crate) fn set_backs(&self) -> impl Iterator<Item = SetBack> {
        self.0.into_iter().flatten()
    }

    /// Whether the clock has passed the newest stamp's date by this part of the last set-back.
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
