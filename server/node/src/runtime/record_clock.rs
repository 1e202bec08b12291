//! The time with which records are stamped and by which old ones are deleted: the wall clock
//! without its short-lived jumps.
//!
//! A jump ahead makes every grant and record look old, and what is ended or deleted for that reason
//! cannot be brought back. There are three defences:
//! - After a jump, this clock keeps advancing with the monotonic clock. It follows the wall clock
//!   only once the jump has lasted for a while.
//! - If the median of the members' wall clocks disagrees with this node's, the median counts.
//! - For a while after the start, and after following a jump, ages are *uncertain*. No record is
//!   deleted for its age then.
//!
//! The caller passes in all readings, so that tests can simulate any clock. *Uptime* is the reading
//! of the monotonic clock. All numbers are milliseconds.

const HOUR: u64 = 3_600_000;
/// A difference up to this size is no jump, and is followed at once.
const TOLERANCE: u64 = 5_000;
/// The longest wait before a step back is followed. It is short because such a step is usually a
/// correction. Even a wrong one makes records look younger, and so ends or deletes nothing.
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
    /// The time that this clock shows.
    now: u64,
    /// The time stamp of the newest applied log entry.
    newest_stamp: u64,
    /// The median clock of the cluster, and the uptime at which it was read.
    median: Option<(u64, u64)>,
    /// The size of a jump that is not followed yet, and the uptime at which it came.
    pending: Option<(i64, u64)>,
    /// The last jump, and the uptime at which it was last seen.
    jump: Option<(ClockJump, u64)>,
    /// The uptimes between which ages are uncertain.
    uncertain: std::ops::Range<u64>,
}

impl RecordClock {
    /// Starts at the wall clock's time. Ages are uncertain for the first hour, because a clock that
    /// is ahead at the start cannot be told from a long downtime.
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

    /// The time that this clock should show: the wall clock, unless the cluster's median from the
    /// last hour disagrees with it.
    fn reference(&self) -> u64 {
        self.median
            .filter(|(_, at)| self.uptime - at < HOUR)
            .map(|(median, at)| median.saturating_add(self.uptime - at))
            .filter(|median| median.abs_diff(self.wall) > TOLERANCE)
            .unwrap_or(self.wall)
    }

    /// Sets this clock to `target`, unless that would be a jump which has not lasted long enough.
    fn approach(&mut self, target: u64) {
        let by = difference(target, self.now);
        let size = by.unsigned_abs();
        let same = self.pending.take().filter(|(before, _)| before.abs_diff(by) <= TOLERANCE);
        if size > TOLERANCE {
            let since = same.map_or(self.uptime, |(_, since)| since);
            // A jump that looks like a correction is followed at once. It must land at or after the
            // newest log entry's stamp. And it must either go back, or start more than an hour
            // before that stamp, which suggests that this clock was wrong until now.
            let corrects =
                target >= self.newest_stamp && (by < 0 || self.lead_of(self.newest_stamp) > HOUR);
            // Otherwise wait one second for each minute of the jump, up to a limit. The larger a
            // jump is, the more harm it does if it is wrong.
            let wait = (size / 60).min(if by < 0 { BACK_WAIT_MAX } else { HOUR });
            if !corrects && self.uptime - since < wait {
                self.pending = Some((by, since));
                return;
            }
            // Ages stay uncertain for as long as the jump was large, up to a day.
            self.uncertain = self.uptime..self.uncertain.end.max(self.uptime + size.min(24 * HOUR));
            self.note(by, JumpEffect::Followed);
        }
        self.now = target;
    }

    fn note(&mut self, by_ms: i64, effect: JumpEffect) {
        self.jump = Some((ClockJump { by_ms, effect }, self.uptime));
    }

    /// Takes the wall clocks of the other members, and remembers the median of all. A single other
    /// clock is ignored, because there is no telling which of two clocks is wrong.
    pub(crate) fn compare(&mut self, mut clocks: Vec<u64>) {
        if clocks.len() < 2 {
            return;
        }
        clocks.push(self.wall);
        clocks.sort_unstable();
        let median = clocks[(clocks.len() - 1) / 2];
        // At the first comparison, adopt the result without waiting. The time so far comes only
        // from the wall clock at the start, which nothing has confirmed.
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

    /// How far `time` lies in the future; 0 if that is no more than `TOLERANCE`.
    pub(crate) fn lead_of(&self, time: u64) -> u64 {
        let ahead = time.saturating_sub(self.now);
        if ahead > TOLERANCE { ahead } else { 0 }
    }

    /// The time before which a record is older than `age`. While ages are uncertain this is 0, so
    /// that nothing is deleted.
    ///
    /// The uncertainty ends early once it has lasted for `age` on the monotonic clock. Every record
    /// from before it is then old enough, whichever wall clock was right.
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
