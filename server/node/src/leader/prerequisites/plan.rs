//! Decides what the winner of an election must do before it serves. There is no I/O here.
//!
//! It may have to commit up to four things:
//! - A *grant pause*, if the end of the log may be lost. New grants wait until the lost leases
//!   would have expired.
//! - A *token jump* after a *cold start*, in which a majority of the voters has restarted, perhaps
//!   on old copies of their data. The token counter skips all tokens that can have been issued
//!   since those copies were made.
//! - A *token floor*, a number from the settings that all new tokens must exceed.
//! - A higher *command version*, which is the format of the log's entries.

use crate::log_end::GrantPause;
use crate::token_floor::{TokenFloor, clock_floor};
use leasehold_core::command::{Action, Administer};
use leasehold_core::restore::JUMP_A_MS;
use leasehold_core::{Command, LockTable, Principal};

/// After a cold start, the leader skips one term for this many tokens of the jump. That is ten
/// terms for each second of the state's age, more than any cluster uses up by elections.
const TOKENS_A_TERM: u64 = 100 * JUMP_A_MS;

/// What the winner of an election knows beside its lock table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Winner {
    pub(super) id: u64,
    pub(super) term: u64,
    /// The term of the last entry that set the state's time stamp. Skipped terms count from here.
    pub(super) stamped_term: u64,
    pub(super) has_other_members: bool,
    /// Whether the token jump is switched on, and the election was a cold start.
    pub(super) needs_jump: bool,
    /// Whether the cluster is new, and this node would begin it with the token jump on.
    pub(super) begins_with_jump: bool,
    /// The newest grant pause that this node has stored as a condition of leading, after a possible
    /// loss of log entries. It may have been committed long ago, which `GrantPause::is_pending`
    /// tells.
    pub(super) pause: GrantPause,
    pub(super) token_floor: TokenFloor,
    /// The lowest command version at which the winner may serve.
    pub(super) command_version_min: u16,
    pub(super) now_ms: u64,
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

    /// The value to which the token counter must jump, if it must.
    ///
    /// A cold start jumps by the state's age, and at least to `clock_floor`, a number that rises
    /// with the date faster than any cluster issues tokens. An empty cluster may have run in the
    /// meantime, and its tokens would otherwise be above those of the real data.
    pub(super) fn jump_to(&self, table: &LockTable) -> Option<u64> {
        let floor = match (self.needs_jump, self.begins_with_jump) {
            (true, _) => table.token_floor_by_age(self.now_ms).max(clock_floor(self.now_ms)),
            (false, true) => clock_floor(self.now_ms),
            (false, false) => return None,
        };
        (floor > table.last_token().0).then_some(floor)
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
        (self.needs_jump && self.has_other_members && !has_skipped)
            .then_some(self.stamped_term + terms)
    }

    fn pause_grants(&self) -> Command {
        let GrantPause { floor, ttl_ms } = self.pause;
        let order = Administer {
            by: Principal::service(),
            source: format!("node {}", self.id).into(),
            reason: format!("the end of the log may be lost; tokens go on above {floor}").into(),
            action: Action::PauseGrants { floor, ttl_ms },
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

    fn every_winner() -> Vec<Winner> {
        let mut all = Vec::new();
        for pause in [GrantPause::default(), GrantPause { floor: JUMP + 70, ttl_ms: 9_000 }] {
            for now_ms in [0, WRITTEN_MS, WRITTEN_MS + 1, WRITTEN_MS + 900, 86_400_000] {
                for needs_jump in [false, true] {
                    all.extend([false, true].map(|has_other_members| Winner {
                        id: 1,
                        term: 4,
                        stamped_term: 3,
                        has_other_members,
                        needs_jump,
                        begins_with_jump: false,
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
                let jump = if winner.needs_jump { age_ms * JUMP_A_MS } else { 0 };
                let last_token = winner.pause.floor.max(JUMP + jump);
                assert_eq!(table.last_token().0, last_token, "{winner:?}");
                assert_eq!(table.command_version(), Command::OLDEST_SERVED, "{winner:?}");
                assert_eq!(table.pause_ms(), winner.pause.ttl_ms, "{winner:?}");
                if winner.needs_jump && winner.has_other_members {
                    assert!(winner.term > age_ms / 200, "{winner:?}");
                } else {
                    assert_eq!(winner.term, 4, "{winner:?}");
                }
            }
        }
    }

    /// 2026-01-02T00:00:00Z, and the floor of that moment.
    const DAY_TWO_MS: u64 = 1_767_312_000_000;
    const DAY_TWO_FLOOR: u64 = JUMP + 86_400_000_000;

    fn founder(now_ms: u64) -> Winner {
        Winner { begins_with_jump: true, has_other_members: true, now_ms, ..every_winner()[0] }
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
        let winner = Winner { needs_jump: true, begins_with_jump: false, ..founder(DAY_TWO_MS) };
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
