//! Decides what the winner of an election must do before it serves. There is no I/O here.
//!
//! [The parent module](super) lists what it may have to commit, and why.

use crate::log_end::GrantPause;
use crate::token_floor::{TokenFloor, clock_floor};
use leasehold_core::command::{Action, Administer};
use leasehold_core::restore::JUMP_A_MS;
use leasehold_core::{Command, LockTable, Principal};
use leasehold_gate::Settings;

/// After a cold start, the leader skips one term for this many tokens of the jump. That is ten
/// terms for each second of the state's age, more than any cluster uses up by elections.
const TOKENS_A_TERM: u64 = 100 * JUMP_A_MS;

// A jump must also pass the tokens that the forgotten leaders have skipped. At ten elections a
// second, those take half of it, which leaves the other half for grants.
const _: () = assert!(Settings::UNAPPLIED_MAX as u64 <= TOKENS_A_TERM / 2);

/// What the winner of an election knows beside its lock table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Winner {
    pub(super) id: u64,
    pub(super) term: u64,
    /// The term of the last entry that set the state's time stamp. Skipped terms count from here.
    pub(super) stamped_term: u64,
    pub(super) has_other_members: bool,
    pub(super) jump: Jump,
    /// The newest grant pause that this node has stored as a condition of leading, after a possible
    /// loss of log entries. It may have been committed long ago, which `GrantPause::is_pending`
    /// tells.
    pub(super) pause: GrantPause,
    pub(super) token_floor: TokenFloor,
    /// The lowest command version at which the winner may serve.
    pub(super) command_version_min: u16,
    pub(super) now_ms: u64,
}

/// Why the winner raises the token counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Jump {
    /// The token jump is switched off, so the counter stays.
    Off,
    /// The cluster is new.
    FirstStart,
    /// Enough voters have kept running, so the state is no old copy.
    Failover,
    /// The state may be an old copy.
    ColdStart,
}

/// What the winner does before it serves.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    Serve,
    /// Commit these commands in a single batch, and then serve.
    ///
    /// A grant pause also raises the last token to `GrantPause::floor`. So a leader takes a last
    /// token at or above that value as proof that the pause has been committed. The token jump
    /// raises the last token too. If the jump were committed first and its leader then failed, the
    /// next leader could see such a token, and wrongly skip the pause.
    Commit(Vec<Command>),
    /// Give up the current term, move on to `term`, and stand for election in the term after it.
    SkipTo {
        term: u64,
    },
}

impl Winner {
    pub(super) fn plan(&self, table: &LockTable) -> Plan {
        // The terms to skip follow only from the state's age, which bounds how many elections there
        // can have been since. So `jump` leaves out `clock_floor`.
        let jump = table.token_floor_by_age(self.now_ms).saturating_sub(table.last_token().0);
        if let Some(term) = self.term_to_skip_to(jump) {
            return Plan::SkipTo { term };
        }
        // The members need not be asked before the version is raised: the winner has taken votes
        // only from nodes that know `command_version_min`.
        let raise_to =
            |to| (table.command_version() < to).then_some(Command::RaiseCommandVersion { to });

        // Raise the version to 4 first. The command for the pause needs that version, and the one
        // for a floor needs version 2.
        let mut commands = Vec::from_iter(raise_to(Command::FOURTH));
        if self.pause.is_pending(table) {
            commands.push(self.pause_grants());
        }
        if let Some(floor) = self.jump_to(table).max(self.token_floor.pending(table)) {
            commands.push(Command::RaiseTokenFloor { floor });
        }
        // This comes last, because the raise from version 6 grants locks to waiters. Before the
        // pause or the floor, those grants could get tokens that were issued already. A waiter that
        // has lost its connection finds its grant by retrying its request, as after any failover.
        commands.extend(raise_to(self.command_version_min));
        if commands.is_empty() { Plan::Serve } else { Plan::Commit(commands) }
    }

    /// The value to which the token counter must jump; `None` if the jump is off.
    ///
    /// A cold start jumps by the state's age, and at least to `clock_floor`, a number that rises
    /// with the date faster than any cluster issues tokens. An empty cluster may have run in the
    /// meantime, and its tokens would otherwise be above those of the real data.
    ///
    /// A failover must not follow the clock. That would not move a cluster that is ahead of the
    /// clock, and a leader whose clock is wrong could outrun the floor of every backup.
    pub(super) fn jump_to(&self, table: &LockTable) -> Option<u64> {
        // Each of the predecessor's uncommitted commands can be an acquire, and together they can
        // hand a lock to every waiter.
        let uncommitted = (Settings::UNAPPLIED_MAX + table.counts().tickets) as u64;
        let by_age = table.token_floor_by_age(self.now_ms);
        // The state of a former leader may have a fresh stamp, and so no age, although a successor
        // has skipped ahead. This is not added to the age, or a series of cold starts would outrun
        // both the clock and the jump of an older copy.
        let past_successor = table.last_token().0 + 2 * uncommitted;
        match self.jump {
            Jump::Off => None,
            Jump::FirstStart => {
                Some((table.last_token().0 + uncommitted).max(clock_floor(self.now_ms)))
            }
            Jump::Failover => Some(table.last_token().0 + uncommitted),
            Jump::ColdStart => Some(by_age.max(past_successor).max(clock_floor(self.now_ms))),
        }
    }

    /// The term that this leader must skip to after a cold start; `None` if it can keep its term.
    ///
    /// If the state is an old copy, the cluster went through further terms after the copy was made,
    /// and a member that still has those terms may come back. If this leader had written entries in
    /// one of the same terms, that member would mistake them for its own, because Raft identifies
    /// an entry by term and index. If this leader stayed below those terms, that member would
    /// depose it. So terms jump with the age of the state, as tokens do.
    ///
    /// Leaving the current term loses nothing, since the leader has written only a blank entry in
    /// it.
    fn term_to_skip_to(&self, jump: u64) -> Option<u64> {
        let terms = jump / TOKENS_A_TERM;
        // Half of the distance counts as having skipped. The state keeps ageing during the election
        // that follows a skip, so with the full distance each winner would skip again.
        let has_skipped = self.term >= self.stamped_term + terms / 2;
        (self.jump == Jump::ColdStart && self.has_other_members && !has_skipped)
            .then_some(self.stamped_term + terms)
    }

    fn pause_grants(&self) -> Command {
        let GrantPause { floor, ttl_ms } = self.pause;
        let order = Administer {
            by: Principal::service(),
            source: format!("node {}", self.id).into(),
            reason: format!("the end of the log may be lost; tokens go on above {floor}").into(),
            action: Action::PauseGrants { floor, ttl_ms },
            settings: None,
        };
        Command::Administer(order.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::Header;
    use leasehold_core::restore::JUMP;

    const WRITTEN_MS: u64 = 5_000;
    const SKIP: u64 = Settings::UNAPPLIED_MAX as u64;

    fn every_winner() -> Vec<Winner> {
        let mut all = Vec::new();
        for pause in [GrantPause::default(), GrantPause { floor: JUMP + 70, ttl_ms: 9_000 }] {
            for now_ms in [0, WRITTEN_MS, WRITTEN_MS + 1, WRITTEN_MS + 900, 86_400_000] {
                for jump in [Jump::Off, Jump::Failover, Jump::ColdStart] {
                    all.extend([false, true].map(|has_other_members| Winner {
                        id: 1,
                        term: 4,
                        stamped_term: 3,
                        has_other_members,
                        jump,
                        pause,
                        token_floor: TokenFloor::default(),
                        command_version_min: Command::OLDEST_SERVED,
                        now_ms,
                    }));
                }
            }
        }
        all
    }

    /// Follows the plans until the winner serves.
    fn follow_plans(winner: &mut Winner, last_token: u64, election_ms: u64) -> LockTable {
        let mut table = LockTable::default();
        let written = Header { term: winner.stamped_term, at_ms: WRITTEN_MS };
        table.apply(written, &[Command::RaiseCommandVersion { to: Command::SECOND }]);
        table.apply(written, &[Command::RaiseTokenFloor { floor: last_token }]);
        for _ in 0..4 {
            match winner.plan(&table) {
                Plan::Serve => return table,
                Plan::Commit(commands) => {
                    table.apply(Header { term: winner.term, at_ms: winner.now_ms }, &commands);
                    assert!(commands.iter().all(|it| it.version() <= table.command_version()));
                    return table;
                }
                Plan::SkipTo { term } => {
                    winner.term = term + 1;
                    winner.now_ms += election_ms;
                }
            }
        }
        panic!("{winner:?} does not come to serve");
    }

    #[test]
    fn every_winner_commits_just_its_prerequisites_however_slow_its_elections_are() {
        for election_ms in [0, 100, 60_000] {
            for mut winner in every_winner() {
                let table = follow_plans(&mut winner, JUMP, election_ms);
                let age_ms = winner.now_ms.saturating_sub(WRITTEN_MS);
                let jump = match winner.jump {
                    Jump::Off => 0,
                    Jump::Failover => SKIP,
                    _ => (age_ms * JUMP_A_MS).max(2 * SKIP),
                };
                let last_token = winner.pause.floor.max(JUMP + jump);
                assert_eq!(table.last_token().0, last_token, "{winner:?}");
                assert_eq!(table.command_version(), Command::OLDEST_SERVED, "{winner:?}");
                assert_eq!(table.pause_ms(), winner.pause.ttl_ms, "{winner:?}");
                if winner.jump == Jump::ColdStart && winner.has_other_members {
                    assert!(winner.term > age_ms / 200, "{winner:?}");
                } else {
                    assert_eq!(winner.term, 4, "{winner:?}");
                }
            }
        }
    }

    /// Lets a new leader take over at `now_ms`.
    fn elect(table: &mut LockTable, jump: Jump, now_ms: u64) {
        let winner = Winner { jump, now_ms, ..every_winner()[0] };
        let Plan::Commit(commands) = winner.plan(table) else { panic!("it skips no tokens") };
        table.apply(Header { term: winner.term, at_ms: now_ms }, &commands);
    }

    #[test]
    fn a_cluster_with_small_tokens_stays_within_32_bits_through_years_of_hourly_failovers() {
        let mut table = LockTable::default();
        for hour in 0..4 * 365 * 24 {
            elect(&mut table, Jump::Failover, DAY_TWO_MS + hour * 3_600_000);
        }
        assert!(i32::try_from(table.last_token().0).is_ok(), "{:?}", table.last_token());
    }

    #[test]
    fn ten_elections_a_second_do_not_outrun_the_jump_of_an_old_copy() {
        let ahead_of_clock = || follow_plans(&mut every_winner()[0], 1 << 50, 0);
        let mut forgotten = ahead_of_clock();
        let mut now_ms = WRITTEN_MS;
        for _ in 0..1_000 {
            now_ms += 100;
            elect(&mut forgotten, Jump::Failover, now_ms);
        }
        let mut copy = ahead_of_clock();
        elect(&mut copy, Jump::ColdStart, now_ms);
        let room_for_grants = copy.last_token().0 - forgotten.last_token().0;
        assert!(room_for_grants >= (now_ms - WRITTEN_MS) * JUMP_A_MS / 2);
    }

    #[test]
    fn a_series_of_cold_starts_does_not_outrun_the_jump_of_an_old_copy() {
        let ahead_of_clock = || follow_plans(&mut every_winner()[0], 1 << 50, 0);
        let mut forgotten = ahead_of_clock();
        let mut now_ms = WRITTEN_MS;
        for _ in 0..1_000 {
            now_ms += 100;
            elect(&mut forgotten, Jump::ColdStart, now_ms);
        }
        let mut copy = ahead_of_clock();
        elect(&mut copy, Jump::ColdStart, now_ms + 1);
        assert!(copy.last_token() > forgotten.last_token());
    }

    /// 2026-01-02T00:00:00Z, and the floor of that moment.
    const DAY_TWO_MS: u64 = 1_767_312_000_000;
    const DAY_TWO_FLOOR: u64 = JUMP + 86_400_000_000;

    fn founder(now_ms: u64) -> Winner {
        Winner { jump: Jump::FirstStart, has_other_members: true, now_ms, ..every_winner()[0] }
    }

    #[test]
    fn a_new_cluster_begins_at_the_clock_however_wrong_that_is_and_skips_no_term() {
        for (now_ms, floor) in
            [(0, JUMP), (DAY_TWO_MS, DAY_TWO_FLOOR), (u64::MAX / 4, JUMP + (1 << 52))]
        {
            let mut winner = founder(now_ms);
            assert_eq!(follow_plans(&mut winner, 0, 0).last_token().0, floor);
            assert_eq!(winner.term, 4);
        }
    }

    #[test]
    fn a_cold_start_catches_up_with_the_clock_and_skips_terms_only_for_its_age() {
        let winner = Winner { jump: Jump::ColdStart, ..founder(DAY_TWO_MS) };
        let mut table = LockTable::default();
        table.apply(Header { term: 3, at_ms: DAY_TWO_MS - 1 }, &[]);
        let Plan::Commit(commands) = winner.plan(&table) else { panic!("it skips terms") };
        assert!(commands.contains(&Command::RaiseTokenFloor { floor: DAY_TWO_FLOOR }));
    }

    #[test]
    fn an_automatic_floor_keeps_its_margin_above_storage_that_is_just_behind_the_clock() {
        let seen = DAY_TWO_FLOOR - 1;
        let mut winner = Winner { token_floor: TokenFloor::above(seen), ..founder(DAY_TWO_MS) };
        assert!(follow_plans(&mut winner, 0, 0).last_token().0 >= seen + JUMP);
    }
}
