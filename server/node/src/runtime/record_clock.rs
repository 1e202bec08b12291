//! The time for stamps and retention: the wall clock without its short-lived jumps.
//!
//! A jump ahead makes every grant and record look old, and what is ended or deleted for that cannot be
//! brought back. After a jump this clock therefore runs on the monotonic clock until the new time has
//! lasted. It reads no clock itself. All numbers are milliseconds.

const HOUR: u64 = 3_600_000;
/// Clocks that differ by no more than this agree.
const TOLERANCE: u64 = 5_000;
/// The longest wait after a step back, which is usually a correction, and ends nothing if it is not.
const BACK_WAIT_MAX: u64 = 30_000;

/// A jump of the wall clock within the last hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockJump {
    /// How far the wall clock was ahead; negative if it was behind.
    pub by_ms: i64,
    /// What it did to the time stamps.
    pub effect: JumpEffect,
}

/// What a jump did to the time stamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JumpEffect {
    /// The wall clock is still off, and stamps ignore it.
    Ignored,
    /// The wall clock came back before stamps followed it.
    Reverted,
    /// Stamps jumped too.
    Followed,
}

#[derive(Debug, Default)]
pub(crate) struct RecordClock {
    /// The last reading of the monotonic clock, which starts at 0.
    uptime: u64,
    /// The last reading of the wall clock.
    wall: u64,
    now: u64,
    newest_stamp: u64,
    /// The median clock of the cluster, and the uptime at which it was read.
    median: Option<(u64, u64)>,
    /// A jump that has not lasted long enough, and the uptime at which it came.
    pending: Option<(i64, u64)>,
    /// The last jump, and the uptime at which it was last seen.
    jump: Option<(ClockJump, u64)>,
    /// The uptimes between which ages are uncertain.
    uncertain: std::ops::Range<u64>,
}

impl RecordClock {
    /// A clock that is ahead at a start looks like downtime, so ages begin uncertain.
    pub(crate) fn new(wall: u64) -> Self {
        Self { wall, now: wall, uncertain: 0..HOUR, ..Self::default() }
    }

    /// Takes a reading of both clocks.
    pub(crate) fn advance(&mut self, uptime: u64, wall: u64) {
        self.now = self.now.saturating_add(uptime.saturating_sub(self.uptime));
        (self.uptime, self.wall) = (uptime, wall);
        self.approach(self.reference());
        if wall.abs_diff(self.now) > TOLERANCE {
            self.note(difference(wall, self.now), JumpEffect::Ignored);
        } else if let Some((ClockJump { by_ms, effect: JumpEffect::Ignored }, _)) = self.jump {
            self.note(by_ms, JumpEffect::Reverted);
        }
    }

    /// The wall clock, unless the cluster outvotes it.
    fn reference(&self) -> u64 {
        self.median
            .filter(|(_, at)| self.uptime - at < HOUR)
            .map(|(median, at)| median.saturating_add(self.uptime - at))
            .filter(|median| median.abs_diff(self.wall) > TOLERANCE)
            .unwrap_or(self.wall)
    }

    fn approach(&mut self, target: u64) {
        let by = difference(target, self.now);
        let size = by.unsigned_abs();
        let same = self.pending.take().filter(|(before, _)| before.abs_diff(by) <= TOLERANCE);
        if size > TOLERANCE {
            let since = same.map_or(self.uptime, |(_, since)| since);
            // Follow at once a step back that stays after the newest stamp, and a step out of a
            // time long before that stamp.
            let corrects =
                target >= self.newest_stamp && (by < 0 || self.lead_of(self.newest_stamp) > HOUR);
            // The larger the jump, the more harm it does if it is wrong.
            let wait = (size / 60).min(if by < 0 { BACK_WAIT_MAX } else { HOUR });
            if !corrects && self.uptime - since < wait {
                self.pending = Some((by, since));
                return;
            }
            self.uncertain = self.uptime..self.uncertain.end.max(self.uptime + size.min(24 * HOUR));
            self.note(by, JumpEffect::Followed);
        }
        self.now = target;
    }

    fn note(&mut self, by_ms: i64, effect: JumpEffect) {
        self.jump = Some((ClockJump { by_ms, effect }, self.uptime));
    }

    /// Takes the wall clocks of the other members. It takes two of them to outvote this one.
    pub(crate) fn compare(&mut self, mut clocks: Vec<u64>) {
        if clocks.len() < 2 {
            return;
        }
        clocks.push(self.wall);
        clocks.sort_unstable();
        let median = clocks[(clocks.len() - 1) / 2];
        // Until the first comparison nothing has confirmed the time of the start.
        if self.median.replace((median, self.uptime)).is_none() && self.pending.is_none() {
            self.now = self.reference();
        }
    }

    pub(crate) fn set_newest_stamp(&mut self, stamp: u64) {
        self.newest_stamp = stamp;
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// How far a time lies in the future; 0 if it does not.
    pub(crate) fn lead_of(&self, time: u64) -> u64 {
        let ahead = time.saturating_sub(self.now);
        if ahead > TOLERANCE { ahead } else { 0 }
    }

    /// What was stamped before this is older than `age`; 0 while that is uncertain. Once `age` has
    /// passed on the monotonic clock, everything from before the uncertainty is old by any clock.
    pub(crate) fn cutoff(&self, age: u64) -> u64 {
        if self.uptime < self.uncertain.end.min(self.uncertain.start.saturating_add(age)) {
            return 0;
        }
        self.now.min(self.reference()).saturating_sub(age)
    }

    pub(crate) fn jump(&self) -> Option<ClockJump> {
        self.jump.filter(|(_, at)| self.uptime - at < HOUR).map(|(jump, _)| jump)
    }
}

fn difference(a: u64, b: u64) -> i64 {
    let size = i64::try_from(a.abs_diff(b)).unwrap_or(i64::MAX);
    if a < b { -size } else { size }
}

#[cfg(test)]
mod tests {
    use super::JumpEffect::{Followed, Ignored, Reverted};
    use super::*;

    const DAY: u64 = 24 * HOUR;
    const TRUE: u64 = 20_000 * DAY;
    const AHEAD: u64 = TRUE + 100 * DAY;
    const BEHIND: u64 = TRUE - 100 * DAY;
    const KEPT: u64 = 90 * DAY;

    fn started(wall: u64) -> RecordClock {
        RecordClock { newest_stamp: TRUE, ..RecordClock::new(wall) }
    }

    /// `wall` and the result are both as of uptime 0.
    fn read(clock: &mut RecordClock, uptime: u64, wall: u64) -> (u64, Option<JumpEffect>) {
        clock.advance(uptime, wall + uptime);
        (clock.now() - uptime, clock.jump().map(|jump| jump.effect))
    }

    #[test]
    fn a_jump_that_is_reverted_changes_nothing() {
        for wrong in [AHEAD, BEHIND] {
            let clock = &mut started(TRUE);
            assert_eq!(read(clock, DAY, wrong), (TRUE, Some(Ignored)));
            assert!(clock.cutoff(KEPT) <= TRUE + DAY - KEPT);
            assert_eq!(read(clock, DAY + 60_000, TRUE), (TRUE, Some(Reverted)));
            assert_eq!(read(clock, 2 * DAY, TRUE), (TRUE, None));
            assert_eq!(read(clock, 3 * DAY, wrong), (TRUE, Some(Ignored)));
        }
    }

    #[test]
    fn stamps_follow_a_jump_that_lasts_and_retention_follows_later() {
        for (wall, wait, pause) in [(AHEAD, HOUR, DAY), (TRUE + HOUR, 60_000, HOUR)] {
            let clock = &mut started(TRUE);
            read(clock, DAY, wall);
            assert_eq!(read(clock, DAY + wait - 1, wall), (TRUE, Some(Ignored)));
            assert_eq!(read(clock, DAY + wait, wall), (wall, Some(Followed)));
            read(clock, DAY + wait + pause - 1, wall);
            assert_eq!(clock.cutoff(KEPT), 0);
            read(clock, DAY + wait + pause, wall);
            assert_eq!(clock.cutoff(KEPT), clock.now() - KEPT);
        }
    }

    #[test]
    fn a_wrong_start_deletes_nothing_and_is_corrected_at_once() {
        for wrong in [AHEAD, BEHIND] {
            let clock = &mut started(wrong);
            read(clock, 60_000, wrong);
            assert_eq!((clock.cutoff(KEPT), clock.cutoff(60_000)), (0, wrong));
            assert_eq!(read(clock, 61_000, TRUE), (TRUE, Some(Followed)));
        }
    }

    #[test]
    fn a_clock_that_has_stamped_the_future_is_believed_soon_after_its_correction() {
        let clock = &mut RecordClock { newest_stamp: AHEAD, ..RecordClock::new(AHEAD) };
        assert_eq!(read(clock, DAY, TRUE), (AHEAD, Some(Ignored)));
        assert_eq!(read(clock, DAY + BACK_WAIT_MAX, TRUE), (TRUE, Some(Followed)));
    }

    #[test]
    fn two_members_outvote_a_clock_that_was_always_wrong() {
        let clock = &mut started(AHEAD);
        clock.compare(vec![TRUE]);
        assert_eq!(clock.now(), AHEAD);
        for uptime in (0..DAY).step_by(600_000) {
            read(clock, uptime, AHEAD);
            clock.compare(vec![TRUE + uptime; 2]);
            assert_eq!(read(clock, uptime + 1, AHEAD), (TRUE, Some(Ignored)));
        }
    }
}
