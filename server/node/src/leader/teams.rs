//! The quotas of teams on grants, waiters, leases and metadata.
//!
//! The table counts by principal. This knows each principal's team, and the requests that are not
//! applied yet. A team's usage is added up only when the common part of a bound is used.

use crate::answer::OverQuota;
use crate::team::Team;
use leasehold_core::{LockTable, Principal, Used};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Reads the amount of one bound.
type Amount = fn(Used) -> u64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Teams(Arc<Mutex<Roster>>);

#[derive(Debug, Default)]
struct Roster {
    members: HashMap<Principal, Member>,
    /// How many members were left when the idle ones were last dropped.
    kept: usize,
    unapplied: Used,
}

#[derive(Debug, Default)]
struct Member {
    /// A principal with several scopes counts for that of its last request.
    team: u64,
    /// A credential names it. Other principals are known only from their requests.
    is_named: bool,
    unapplied: Used,
}

/// Counts a request for its team until it is dropped.
#[derive(Debug)]
pub(crate) struct Booking {
    teams: Teams,
    principal: Principal,
    amounts: Used,
}

impl Drop for Booking {
    fn drop(&mut self) {
        let mut roster = self.teams.0.lock();
        roster.unapplied -= self.amounts;
        if let Some(member) = roster.members.get_mut(&self.principal) {
            member.unapplied -= self.amounts;
        }
    }
}

impl Teams {
    /// A principal that is no longer named counts for its team until its last lease has ended.
    pub(crate) fn assign(&self, named: Vec<(Principal, Team)>) {
        let mut roster = self.0.lock();
        roster.members.values_mut().for_each(|member| member.is_named = false);
        for (principal, team) in named {
            let member = roster.members.entry(principal).or_default();
            member.team = team.id;
            member.is_named = true;
        }
    }

    pub(crate) fn book(
        &self,
        table: &LockTable,
        team: Team,
        principal: &Principal,
        amounts: Used,
    ) -> Result<Booking, OverQuota> {
        let mut roster = self.0.lock();
        roster.drop_idle(table);
        let member = roster.members.entry(principal.clone()).or_default();
        member.team = team.id;
        member.unapplied += amounts;
        roster.unapplied += amounts;
        let exceeded = roster.exceeded(table, team, amounts);
        drop(roster);
        // A refusal drops the booking, which takes the amounts back.
        let booking = Booking { teams: self.clone(), principal: principal.clone(), amounts };
        match exceeded {
            Some((bound, max)) => {
                Err(OverQuota { principal: principal.clone(), bound, reserve: team.reserve(max) })
            }
            None => Ok(booking),
        }
    }
}

impl Roster {
    /// It runs when the members have doubled, so its cost for each is constant.
    fn drop_idle(&mut self, table: &LockTable) {
        if self.members.len() <= 2 * self.kept {
            return;
        }
        self.members.retain(|principal, member| {
            member.is_named
                || !member.unapplied.is_nothing()
                || !table.used_by_principal(principal).is_nothing()
        });
        self.kept = self.members.len();
    }

    /// The name and the size of a bound of which the team has `asked` for too much.
    fn exceeded(&self, table: &LockTable, team: Team, asked: Used) -> Option<(&'static str, u64)> {
        let limits = table.limits();
        let bounds: [(&'static str, u64, Amount); 4] = [
            ("grants_max", limits.grants_max, |used| used.grants),
            ("waiters_max", limits.tickets_max, |used| used.tickets),
            ("leases_max", limits.leases_max, |used| used.leases),
            ("metadata_max_bytes", limits.metadata_bytes_max, |used| used.metadata_bytes),
        ];
        let mut all = table.used_in_all();
        all += self.unapplied;
        bounds.into_iter().find_map(|(name, max, amount)| {
            let own = || amount(self.used_by(table, team));
            let fits = amount(asked) == 0 || team.may_have(own, amount(all), max);
            (!fits).then_some((name, max))
        })
    }

    fn used_by(&self, table: &LockTable, team: Team) -> Used {
        let mut used = Used::default();
        for (principal, member) in self.members.iter().filter(|(_, it)| it.team == team.id) {
            used += table.used_by_principal(principal);
            used += member.unapplied;
        }
        used
    }
}
