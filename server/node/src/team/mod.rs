//! The rule by which teams share a bound, so that one team cannot take all of it.
//!
//! A *team* is all callers whose credentials have the same scope. A *bound* is a limit of the
//! service, such as the number of grants or connections.
//!
//! A part of the bound is common, and goes to whoever comes first. The rest is reserved in equal
//! parts: one for each team, and one for the callers without a scope. Once the common part is used,
//! a team gets more only within its reserve. So all reserves still fit.

mod quota;

pub use quota::{Portion, TeamQuota};

/// The callers that have one scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Team {
    /// Tells teams apart on this node.
    pub id: u64,
    /// How many teams there are.
    pub teams: u32,
    /// How much of each bound is reserved, from 1 to 100.
    pub reserve_percent: u32,
}

impl Team {
    /// The part of the bound `max` that no other team can take.
    #[must_use]
    pub fn reserve(self, max: u64) -> u64 {
        (self.all_reserves(max) / (u64::from(self.teams) + 1)).max(1)
    }

    /// Whether a request of this team fits into the bound `max`. `own` computes the team's usage
    /// and `all` is the usage of everybody, both including the request. `own` is called only if the
    /// common part is used up.
    pub fn may_have(self, own: impl FnOnce() -> u64, all: u64, max: u64) -> bool {
        all <= max.saturating_sub(self.all_reserves(max)) || own() <= self.reserve(max)
    }

    fn all_reserves(self, max: u64) -> u64 {
        max.saturating_mul(self.reserve_percent.into()) / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_teams_leave_every_reserve() {
        let team = Team { id: 0, teams: 4, reserve_percent: 50 };
        let mut used = [0_u64; 4];
        for at in 0..used.len() {
            while team.may_have(|| used[at] + 1, used.iter().sum::<u64>() + 1, 1_000) {
                used[at] += 1;
            }
        }
        assert_eq!(used, [500, 100, 100, 100]);
    }
}
