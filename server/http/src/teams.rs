//! Tells the team of a caller, and keeps it to its quota of this node's bounds.
//!
//! A team is all callers with the same scope. Only an admin makes scopes, whereas a team can have any
//! number of principals and client ids. [`Team`] has the rule. A caller without a scope has no quota.
//!
//! The quotas on locks and leases are in `leader/teams.rs` of the node. No command depends on a quota.

use crate::bounds::{Bounds, Charge, RECENT};
use crate::connection::progress::Progress;
use crate::request::Request;
use crate::router::{Class, Gives, Mark};
use crate::settings::Settings;
use leasehold_access::{Access, Identity, StoredCredentials};
use leasehold_convert::ApiError;
use leasehold_core::Scope;
use leasehold_evaluation::PolicyStore;
use leasehold_node::{CATALOG_WAITERS_MAX, Call, Node, OverQuota, Portion, Team, TeamQuota};
use leasehold_wire::api::{Concern, Role, Severity};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A team earns its reserve of the audit anew in this time, so the records of others stay as long.
const AUDIT_PERIOD: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Lists take turns, so this bounds how many of one team can stand before that of another.
const LISTS_WAITING: usize = 256;

pub(crate) struct Teams {
    node: Node,
    access: Arc<Access>,
    reserve_percent: u32,
    hasher: RandomState,
    census: Mutex<Census>,
    /// A token bucket of audit records for each team, kept as the time when it is full again.
    audit_full_at: Mutex<HashMap<u64, Instant>>,
    pub(crate) watches: TeamQuota,
    pub(crate) ticks: TeamQuota,
    pub(crate) changes: TeamQuota,
    pub(crate) tests: TeamQuota,
    connections: TeamQuota,
    /// A request that waits occupies a connection before it has an answer.
    requests: TeamQuota,
    lists: TeamQuota,
    answers: TeamQuota,
    pages: TeamQuota,
    actions: TeamQuota,
    exports: TeamQuota,
}

/// The teams in one version of the catalog.
#[derive(Default, Clone, Copy)]
struct Census {
    version: u64,
    /// It is 0 while nobody needs protection from anybody.
    teams: u32,
    /// The same among the credentials that can take locks.
    locking_teams: u32,
}

impl Teams {
    pub(crate) fn new(
        node: Node,
        access: Arc<Access>,
        bounds: &Bounds,
        settings: &Settings,
    ) -> Self {
        Self {
            node,
            access,
            reserve_percent: settings.team_reserve_percent,
            hasher: RandomState::new(),
            census: Mutex::default(),
            audit_full_at: Mutex::default(),
            watches: TeamQuota::new("watch_streams_max", bounds.watches.max),
            ticks: TeamQuota::new("the dashboard's streams", bounds.ticks.max),
            changes: TeamQuota::new("the changes of policies in progress", CATALOG_WAITERS_MAX),
            tests: TeamQuota::new(
                "the tests of policies in progress",
                PolicyStore::TESTS_WAITING_MAX,
            ),
            connections: TeamQuota::new("connections_max", settings.connections_max),
            requests: TeamQuota::new("connections_max", settings.connections_max),
            lists: TeamQuota::new("the lists in progress", LISTS_WAITING),
            answers: TeamQuota::new("answers_max_bytes", settings.answers_max),
            pages: TeamQuota::new("the dashboard's pages", bounds.pages.max),
            actions: TeamQuota::new("the dashboard's actions", bounds.actions.max),
            exports: TeamQuota::new("the dashboard's exports", bounds.exports.max),
        }
    }

    /// The caller's team, if quotas apply to it.
    pub(crate) fn of(&self, caller: &Identity) -> Option<Team> {
        // Neither a caller without a scope nor a stranger has any part.
        if self.reserve_percent == 0 || caller.scope.parts().next().is_none() {
            return None;
        }
        let teams = self.census().teams;
        (teams > 0).then(|| self.team(&caller.scope, teams))
    }

    fn team(&self, scope: &Scope, teams: u32) -> Team {
        Team { id: self.hasher.hash_one(scope), teams, reserve_percent: self.reserve_percent }
    }

    fn census(&self) -> Census {
        let version = self.node.catalog_version();
        let mut census = self.census.lock();
        if census.version < version {
            *census = self.take_census();
        }
        *census
    }

    /// Counts the teams, and tells the node their principals.
    fn take_census(&self) -> Census {
        let credentials = self.access.stored_credentials();
        let teams = count_teams(&credentials, Role::Viewer);
        let callers = credentials.all().map(|(_, caller)| caller);
        let named =
            callers.filter(|caller| !caller.scope.is_whole() && caller.role >= Role::Client);
        let named = named.map(|caller| (caller.principal.clone(), self.team(&caller.scope, teams)));
        self.node.assign_teams(named.collect());
        Census {
            version: credentials.version(),
            teams,
            locking_teams: count_teams(&credentials, Role::Client),
        }
    }

    /// The call of a request that may add grants or leases.
    pub(crate) fn call(&self, request: &Request<'_>) -> Call {
        let team = self
            .of(&request.caller)
            .map(|team| Team { teams: self.census().locking_teams, ..team });
        Call { team: team.filter(|team| team.teams > 0), ..request.call }
    }

    /// Counts one more for the caller's team, if it has one.
    pub(crate) fn take(
        &self,
        quota: &TeamQuota,
        caller: &Identity,
    ) -> Result<Option<Portion>, ApiError> {
        self.take_many(quota, caller, 1)
    }

    fn take_many(
        &self,
        quota: &TeamQuota,
        caller: &Identity,
        amount: u64,
    ) -> Result<Option<Portion>, ApiError> {
        let Some(team) = self.of(caller) else { return Ok(None) };
        quota.try_take(team, amount).map(Some).ok_or_else(|| {
            let principal = caller.principal.clone();
            let over =
                OverQuota { principal, bound: quota.bound, reserve: team.reserve(quota.max) };
            self.node.refuse_team(over).into()
        })
    }

    /// Makes a change within the team's quota of audit records. Refusals have a ration of their own.
    pub(crate) async fn audited<T, E: Into<ApiError>>(
        &self,
        caller: &Identity,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ApiError> {
        let Some(team) = self.of(caller) else { return change.await.map_err(Into::into) };
        // The team pays first, because a change outlives a client that hangs up.
        let cost = self.pay_record(team, caller)?;
        change.await.map_err(|refusal| {
            self.audit_full_at.lock().entry(team.id).and_modify(|full_at| *full_at -= cost);
            refusal.into()
        })
    }

    /// Returns the time in which the team earns the record back.
    fn pay_record(&self, team: Team, caller: &Identity) -> Result<Duration, ApiError> {
        let reserve = team.reserve(self.node.audit_max());
        let cost = AUDIT_PERIOD / u32::try_from(reserve).unwrap_or(u32::MAX);
        let now = Instant::now();
        let mut buckets = self.audit_full_at.lock();
        buckets.retain(|_, full_at| *full_at > now);
        let full_at = buckets.entry(team.id).or_insert(now);
        if *full_at + cost > now + AUDIT_PERIOD {
            let over =
                OverQuota { principal: caller.principal.clone(), bound: "audit_max", reserve };
            let mut error = ApiError::from(self.node.refuse_team(over));
            error.problem.retry_after_ms =
                Some((*full_at + cost - (now + AUDIT_PERIOD)).as_millis() as u64);
            error.problem.detail += ". An operator without a scope can make the change now";
            return Err(error);
        }
        *full_at += cost;
        Ok(cost)
    }

    /// Counts a request on a client's connection while it is served. No holder is refused.
    pub(crate) fn on_request(&self, request: &Request<'_>) -> Result<Option<Portion>, ApiError> {
        let route = request.route;
        if route.gives != Gives::Dashboard {
            if route.may_be_of_holder() || !matches!(route.class, Class::Acquire | Class::Read) {
                return Ok(None);
            }
            let quota = if route.is(Mark::Paged) { &self.lists } else { &self.requests };
            return self.take(quota, &request.caller);
        }
        let quota = match request.head.uri.path().rsplit('.').next() {
            _ if !route.is_read() => &self.actions,
            Some("csv") => &self.exports,
            Some("css" | "js" | "svg" | "woff2") => return Ok(None),
            _ => &self.pages,
        };
        self.take(quota, &request.caller)
    }

    /// Counts a large answer until it is read. Beyond the team's quota it does not fit.
    pub(crate) fn on_answer(&self, caller: Option<&Identity>, charge: Option<&mut Charge>) {
        let Some((caller, charge)) = caller.zip(charge) else { return };
        match self.take_many(&self.answers, caller, charge.bytes as u64) {
            Ok(portion) => charge.portion = portion,
            Err(_) => charge.fits = false,
        }
    }

    /// Whether a connection may stay open after its answer.
    pub(crate) fn keeps(&self, caller: Option<&Identity>, connection: &Progress) -> bool {
        let Some(caller) = caller.filter(|_| connection.portion.get().is_none()) else {
            return true;
        };
        match self.take(&self.connections, caller) {
            Ok(Some(portion)) => connection.portion.set(portion).is_ok(),
            Ok(None) => true,
            Err(_) => false,
        }
    }

    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let (over, ago) = self.node.last_over_quota().filter(|(_, ago)| *ago < RECENT)?;
        let OverQuota { principal, bound, reserve } = over;
        let message = format!(
            "The team of `{principal}` (all callers with the same scope) had a request refused {} \
             s ago, because it had used its quota of {bound}. Look for a leak in its clients, \
             raise the limit, or change `--team-reserve-percent`.",
            ago.as_secs()
        );
        Some(Concern::new(Severity::Warning, "team_quota", message, reserve, reserve))
    }
}

/// The teams with a live credential of at least this role, or 0 if one team or principal has them all.
fn count_teams(credentials: &StoredCredentials, role: Role) -> u32 {
    let counted = || credentials.live().filter(|(_, it)| it.role >= role);
    let scopes: HashSet<&Scope> = counted().map(|(_, caller)| &caller.scope).collect();
    // The rules of one issuer have the same principal, and stand for different callers.
    let principals: HashSet<_> = counted().map(|(it, _)| (&it.principal, &it.claims)).collect();
    if scopes.len() < 2 || principals.len() < 2 {
        return 0;
    }
    scopes.iter().filter(|scope| !scope.is_whole()).count() as u32
}
