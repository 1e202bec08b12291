//! The quotas of teams on grants, waiters, leases, metadata and jobs.
//!
//! The lock table counts usage by principal. This module adds each principal's team, and the
//! requests that are not applied yet. Each of the service's bounds, such as `grants_max`, is
//! divided into a common part that any team may use, and a reserve for each team. A team's usage is
//! added up only once the common part is used up.
//!
//! A *team* is all callers whose credentials have the same scope. A *principal* is the identity
//! that one credential proves.

use crate::answer::OverQuota;
use crate::team::Team;
use leasehold_core::{LockTable, Principal, Used};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Picks from a usage the figure that one bound limits, such as the number of grants.
type Amount = fn(Used) -> u64;

#[derive(Debug, Clone)]
pub(crate) struct Teams(Arc<Mutex<Roster>>);

#[derive(Debug, Default)]
struct Roster {
    members: HashMap<Principal, Member>,
    /// How many members were left after `drop_idle` last removed the idle ones.
    kept: usize,
    unapplied: Used,
    jobs_max: u64,
}

#[derive(Debug, Default)]
struct Member {
    /// The id of the principal's team. A principal with several scopes could be in several teams,
    /// and counts for the team of its latest request.
    team: u64,
    /// Whether a credential names this principal, which keeps it in the roster even while it is
    /// idle. Other principals are known only from their requests.
    is_named: bool,
    unapplied: Used,
}

/// Counts a request that is not applied yet against its team's quota, until this value is dropped.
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
    pub(crate) fn new(jobs_max: u64) -> Self {
        Self(Arc::new(Mutex::new(Roster { jobs_max, ..Roster::default() })))
    }

    /// Sets the teams of the principals that credentials name.
    ///
    /// A principal that is no longer in `named` keeps counting for its team until its last lease
    /// has ended.
    pub(crate) fn assign(&self, named: Vec<(Principal, Team)>) {
        let mut roster = self.0.lock();
        roster.members.values_mut().for_each(|member| member.is_named = false);
        for (principal, team) in named {
            let member = roster.members.entry(principal).or_default();
            member.team = team.id;
            member.is_named = true;
        }
    }

    /// Counts `amounts` against the quota of `team`, or fails if they would exceed it.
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
        // The booking is created even if the request is refused, because dropping it subtracts the
        // amounts that were added above.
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
    /// Forgets the principals that use nothing and that no credential names.
    ///
    /// The sweep runs only when the roster has doubled since the last one, so its average cost per
    /// principal is constant.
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

    /// The name and size of the first bound that `team` would exceed with the `asked` amounts;
    /// `None` if they fit. The caller has already added them to the unapplied usage.
    fn exceeded(&self, table: &LockTable, team: Team, asked: Used) -> Option<(&'static str, u64)> {
        let limits = table.limits();
        let bounds: [(&'static str, u64, Amount); 5] = [
            ("grants_max", limits.grants_max, |used| used.grants),
            ("waiters_max", limits.tickets_max, |used| used.tickets),
            ("leases_max", limits.leases_max, |used| used.leases),
            ("metadata_max_bytes", limits.metadata_bytes_max, |used| used.metadata_bytes),
            ("jobs_max", self.jobs_max, |used| used.jobs),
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
