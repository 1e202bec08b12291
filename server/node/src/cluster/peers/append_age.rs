//! Gives a follower an upper bound on the age of an *append* (the leader's message with log
//! entries, or a heartbeat), without assumptions about network delay.
//!
//! The arrival of an append says nothing about its age, and the nodes' clocks cannot be compared.
//! So each append carries the number of responses that the leader had received on this connection.
//! If that number is 7, the append was made after the follower sent its seventh response, and the
//! follower knows that instant on its own clock. openraft may build an append some time before it
//! is sent, so the leader uses the count from when it sent the previous append.
//!
//! The leader may also have been deposed without knowing it, and then lacks its successor's
//! commits. So each append says how long ago a quorum last acknowledged the leader. The leader
//! knows of every commit up to then, and the follower subtracts that time too.

use crate::codec::AppendTiming;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How many times of responses a follower remembers. This is more than a leader has appends in
/// flight. If a needed time is forgotten all the same, the staleness is overestimated, which is
/// safe.
const ANSWERS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct LeaderSide {
    answered: u64,
    /// The value of `answered` when the previous append was sent.
    before: u64,
}

impl LeaderSide {
    /// Returns the timing for an append that is about to be sent. `quorum_age` is how long ago a
    /// quorum last acknowledged this leader, or `None` if none has yet.
    pub(super) fn date_append(&mut self, quorum_age: Option<Duration>) -> AppendTiming {
        let answered = std::mem::replace(&mut self.before, self.answered);
        let quorum_ms = quorum_age.map(|age| age.as_micros().div_ceil(1_000));
        let quorum_ms = quorum_ms.map(|ms| u64::try_from(ms).unwrap_or(u64::MAX));
        AppendTiming { answered, quorum_ms }
    }

    pub(super) fn count_response(&mut self) {
        self.answered += 1;
    }
}

#[derive(Debug, Default)]
pub(super) struct FollowerSide {
    answered: u64,
    /// The serial number of each recent response, and when it was sent.
    at: VecDeque<(u64, Instant)>,
}

impl FollowerSide {
    pub(super) fn record_response(&mut self, now: Instant) {
        self.answered += 1;
        if self.at.len() == ANSWERS_MAX {
            self.at.pop_front();
        }
        self.at.push_back((self.answered, now));
    }

    /// An instant on this node's clock up to which the sender of an append with this `timing` knew
    /// of every commit. `None` if no such instant is known.
    pub(super) fn current_as_of(&mut self, timing: AppendTiming) -> Option<Instant> {
        while self.at.front().is_some_and(|(nth, _)| *nth < timing.answered) {
            self.at.pop_front();
        }
        let (_, at) = self.at.front().filter(|(nth, _)| *nth == timing.answered)?;
        at.checked_sub(Duration::from_millis(timing.quorum_ms?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn dated(answered: u64) -> AppendTiming {
        AppendTiming { answered, quorum_ms: Some(0) }
    }

    #[test]
    fn an_append_is_as_old_as_the_answer_before_the_previous_append() {
        let (mut leader, mut follower) = (LeaderSide::default(), FollowerSide::default());
        let start = Instant::now();
        let mut known = Vec::new();
        for second in 1..=4 {
            known.push(follower.current_as_of(leader.date_append(Some(Duration::ZERO))));
            follower.record_response(start + second * S);
            leader.count_response();
        }
        assert_eq!(known, [None, None, Some(start + S), Some(start + 2 * S)]);
    }

    #[test]
    fn what_was_sent_together_is_equally_old_however_late_it_is_read() {
        let (mut leader, mut follower) = (LeaderSide::default(), FollowerSide::default());
        let start = Instant::now();
        leader.date_append(None);
        follower.record_response(start);
        leader.count_response();
        let together: Vec<AppendTiming> =
            (0..5).map(|_| leader.date_append(Some(Duration::ZERO))).collect();
        assert_eq!(together, [0, 1, 1, 1, 1].map(dated));
        for timing in &together[1..] {
            assert_eq!(follower.current_as_of(*timing), Some(start));
            follower.record_response(start + 60 * S);
        }
        assert_eq!(follower.current_as_of(dated(5)), Some(start + 60 * S));
    }

    #[test]
    fn a_leader_without_a_quorum_knows_what_was_until_it_had_one() {
        let (mut leader, mut follower) = (LeaderSide::default(), FollowerSide::default());
        let start = Instant::now() + 10 * S;
        for _ in 0..2 {
            leader.date_append(None);
            follower.record_response(start);
            leader.count_response();
        }
        let of_the_past = leader.date_append(Some(3 * S + Duration::from_micros(1)));
        assert_eq!(of_the_past.quorum_ms, Some(3_001));
        assert_eq!(follower.current_as_of(of_the_past), Some(start - Duration::from_millis(3_001)));
        assert_eq!(follower.current_as_of(leader.date_append(None)), None, "it never had one");
    }

    #[test]
    fn what_was_never_answered_or_is_long_ago_says_nothing() {
        let (mut follower, start) = (FollowerSide::default(), Instant::now());
        assert_eq!(follower.current_as_of(dated(u64::MAX)), None);
        for _ in 0..=ANSWERS_MAX {
            follower.record_response(start);
        }
        assert_eq!(follower.at.len(), ANSWERS_MAX);
        assert_eq!(
            (follower.current_as_of(dated(0)), follower.current_as_of(dated(1))),
            (None, None)
        );
        assert_eq!(follower.current_as_of(dated(2)), Some(start));
        assert_eq!(follower.current_as_of(dated(ANSWERS_MAX as u64 + 2)), None);
        let ages = AppendTiming { answered: 3, quorum_ms: Some(u64::MAX) };
        assert_eq!(follower.current_as_of(ages), None, "before the clock began");
    }
}
