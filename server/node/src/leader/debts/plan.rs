//! Decides what the winner of an election owes, from plain values.

use crate::log_end::GrantPause;
use leasehold_core::command::{Action, Administer};
use leasehold_core::restore::JUMP_A_MS;
use leasehold_core::{Command, LockTable, Principal};

/// Terms are skipped at ten a second, which no cluster keeps up by elections.
const TOKENS_A_TERM: u64 = 100 * JUMP_A_MS;

/// What the winner of an election knows beside its lock table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Winner {
    pub(super) id: u64,
    pub(super) term: u64,
    /// The term of the last entry that has stamped the state.
    pub(super) stamped_term: u64,
    pub(super) has_other_members: bool,
    /// The token jump is on, and the start was cold.
    pub(super) owes_jump: bool,
    /// The pause that the vote guard has agreed to, which may have been paid long ago.
    pub(super) pause: GrantPause,
    pub(super) now_ms: u64,
}

/// What the winner does before it serves.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    Serve,
    /// It commits these in one batch, because a pause counts as paid once the tokens have passed its floor.
    Commit(Vec<Command>),
    /// It stands for the term after this one.
    SkipTo {
        term: u64,
    },
}

impl Winner {
    pub(super) fn plan(&self, table: &LockTable) -> Plan {
        let floor = table.token_floor_by_age(self.now_ms);
        let jump = if self.owes_jump { floor.saturating_sub(table.last_token().0) } else { 0 };
        if let Some(term) = self.term_to_skip_to(jump) {
            return Plan::SkipTo { term };
        }
        let mut commands = Vec::new();
        if self.pause.is_pending(table) {
            // Every voter has agreed to the pause, and so knows its command version.
            commands.push(Command::RaiseCommandVersion { to: Command::FOURTH });
            commands.push(self.pause_grants());
        }
        if jump > 0 {
            // A new cluster stays at the first version while one of its members is away.
            if table.command_version() < Command::SECOND {
                commands.push(Command::RaiseCommandVersion { to: Command::SECOND });
            }
            commands.push(Command::RaiseTokenFloor { floor });
        }
        if commands.is_empty() { Plan::Serve } else { Plan::Commit(commands) }
    }

    /// The lost future has had terms too. If this leader wrote in one of them, a member that returns
    /// from there would take other entries for its own. If it stayed below them, that member would
    /// depose it. So terms jump as tokens do. So far the leader has written only a blank entry.
    fn term_to_skip_to(&self, jump: u64) -> Option<u64> {
        let terms = jump / TOKENS_A_TERM;
        // The state ages during the next election, whose winner must not skip again.
        let has_skipped = self.term >= self.stamped_term + terms / 2;
        (self.owes_jump && self.has_other_members && !has_skipped)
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

    const WRITTEN_MS: u64 = 5_000;

    fn every_winner() -> Vec<Winner> {
        let mut all = Vec::new();
        for pause in [GrantPause::default(), GrantPause { floor: 70, ttl_ms: 9_000 }] {
            for now_ms in [0, WRITTEN_MS, WRITTEN_MS + 1, WRITTEN_MS + 900, 86_400_000] {
                for owes_jump in [false, true] {
                    all.extend([false, true].map(|has_other_members| Winner {
                        id: 1,
                        term: 4,
                        stamped_term: 3,
                        has_other_members,
                        owes_jump,
                        pause,
                        now_ms,
                    }));
                }
            }
        }
        all
    }

    /// Follows the plans until the winner serves.
    fn pay(winner: &mut Winner, election_ms: u64) -> LockTable {
        let mut table = LockTable::default();
        table.apply(Header { term: winner.stamped_term, at_ms: WRITTEN_MS }, &[]);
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
    fn every_winner_pays_just_what_it_owes_however_slow_its_elections_are() {
        for election_ms in [0, 100, 60_000] {
            for mut winner in every_winner() {
                let table = pay(&mut winner, election_ms);
                let age_ms = winner.now_ms.saturating_sub(WRITTEN_MS);
                let jump = if winner.owes_jump { age_ms * JUMP_A_MS } else { 0 };
                assert_eq!(table.last_token().0, jump.max(winner.pause.floor), "{winner:?}");
                assert_eq!(table.pause_ms(), winner.pause.ttl_ms, "{winner:?}");
                if winner.owes_jump && winner.has_other_members {
                    assert!(winner.term > age_ms / 200, "{winner:?}");
                } else {
                    assert_eq!(winner.term, 4, "{winner:?}");
                }
            }
        }
    }
}
