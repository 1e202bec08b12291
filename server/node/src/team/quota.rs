//! Counts how much each team uses of one bound of this node, such as its connections.
//!
//! A *team* is all callers whose credentials have the same scope. A request takes a [`Portion`] for
//! as long as it uses the resource. [`Team::may_have`] decides whether it fits: a part of the bound
//! is open to all teams, and each has a reserve beyond that.

use super::Team;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The teams' usage of one bound. It counts only callers that belong to a team, so the caller must
/// still enforce the bound itself afterwards.
#[derive(Debug)]
pub struct TeamQuota {
    /// The name of the bound for error messages: its setting, or else a few words on what it
    /// counts.
    pub bound: &'static str,
    /// The bound for all callers together.
    pub max: u64,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Debug, Default)]
struct Usage {
    all: u64,
    by_team: BTreeMap<u64, u64>,
}

/// An amount that counts against a team's quota until this value is dropped.
#[derive(Debug)]
pub struct Portion {
    usage: Arc<Mutex<Usage>>,
    team: u64,
    amount: u64,
}

impl TeamQuota {
    /// A quota for a bound of size `max`, with nothing in use.
    pub fn new(bound: &'static str, max: usize) -> Self {
        Self { bound, max: max as u64, usage: Arc::default() }
    }

    /// Counts `amount` for `team`, or returns `None` if that would exceed its quota.
    ///
    /// A team that uses nothing always gets its portion. Otherwise a response that is larger than
    /// the team's reserve could never be read.
    pub fn try_take(&self, team: Team, amount: u64) -> Option<Portion> {
        let mut usage = self.usage.lock();
        let own = usage.by_team.get(&team.id).copied().unwrap_or(0);
        if own > 0 && !team.may_have(|| own + amount, usage.all + amount, self.max) {
            return None;
        }
        usage.all += amount;
        usage.by_team.insert(team.id, own + amount);
        Some(Portion { usage: Arc::clone(&self.usage), team: team.id, amount })
    }
}

impl Drop for Portion {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.all -= self.amount;
        let own = usage.by_team.entry(self.team).or_default();
        *own -= self.amount;
        if *own == 0 {
            usage.by_team.remove(&self.team);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_team_gets_its_reserve_and_later_what_the_first_gives_back() {
        let quota = TeamQuota::new("things", 60);
        let take_all = |id| -> Vec<Portion> {
            let team = Team { id, teams: 2, reserve_percent: 50 };
            std::iter::from_fn(|| quota.try_take(team, 1)).collect()
        };
        let first = take_all(1);
        let second = take_all(2);
        assert_eq!((first.len(), second.len()), (30, 10));
        drop(first);
        assert_eq!(take_all(2).len(), 20);
    }
}
