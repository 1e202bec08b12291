//! Finds the team of a caller, and limits each team to its quota of this node's shared resources,
//! such as connections, watch streams and lists. Without quotas, one team could use up a limit for
//! everybody.
//!
//! A *team* is all callers whose credentials have the same *scope*, which is the set of resources
//! that they may change. Quotas follow the scope because only an admin can create one, whereas a
//! team can have any number of principals and client ids. A caller without a scope has no quota.
//!
//! A part of each limit is divided equally into *reserves*, which no other team can take, and the
//! rest is common. [`Team`] has the exact rule. A [`TeamQuota`] counts the use of one limit, and a
//! [`Portion`] counts against it until it is dropped.
//!
//! The quotas on locks and leases are enforced by the leader, in the crate `leasehold_node`. All
//! quotas are checked before a command is proposed, so the replicated state machine does not depend
//! on them.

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
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// In this period, a team may write as many audit records as its reserve of the audit log holds.
/// The audit log has a fixed size, so without this limit one team could quickly push out the
/// records of the others.
const AUDIT_PERIOD: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The number of list requests in progress that the teams' quotas divide. Lists are served in
/// order, so this limits how many of one team's lists can be ahead of another team's.
const LISTS_WAITING: usize = 256;

pub(crate) struct Teams {
    node: Node,
    access: Arc<Access>,
    reserve_percent: u32,
    hasher: RandomState,
    census: Mutex<Census>,
    /// A token bucket of audit records for each team, stored as the time at which it will be full
    /// again.
    audit_full_at: Mutex<HashMap<u64, Instant>>,
    pub(crate) watches: TeamQuota,
    /// The event streams that tell the dashboard's pages when to refresh.
    pub(crate) ticks: TeamQuota,
    /// Changes of policy bindings that are in progress.
    pub(crate) changes: TeamQuota,
    /// Tests and back-tests of policies that are in progress.
    pub(crate) tests: TeamQuota,
    /// Connections that are kept open. A connection is counted only from its first response on.
    connections: TeamQuota,
    /// Requests in progress. `connections` alone would not do, because a request that waits for a
    /// lock occupies its connection before it has a response.
    requests: TeamQuota,
    /// Requests in progress for a page of a list, or for another large response.
    lists: TeamQuota,
    /// The bytes of large responses that clients have not read yet.
    answers: TeamQuota,
    /// The dashboard's page loads in progress.
    pages: TeamQuota,
    /// The dashboard's form submissions in progress.
    actions: TeamQuota,
    /// The dashboard's downloads in progress.
    exports: TeamQuota,
}

/// The number of teams in one version of the catalog, which is the replicated store of credentials.
#[derive(Default, Clone, Copy)]
struct Census {
    version: u64,
    /// The number of teams, or 0 if quotas are pointless because all credentials have the same
    /// scope or principal.
    teams: u32,
    /// Like `teams`, but counting only the credentials that may take locks.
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
        // A scope has no parts if it is unlimited, or if its caller failed to authenticate. Neither
        // caller belongs to a team.
        if self.reserve_percent == 0 || caller.scope.parts().next().is_none() {
            return None;
        }
        let teams = self.census().teams;
        (teams > 0).then(|| self.team(&caller.scope, teams))
    }

    fn team(&self, scope: &Scope, teams: u32) -> Team {
        Team { id: self.hasher.hash_one(scope), teams, reserve_percent: self.reserve_percent }
    }

    /// Returns the number of teams, and counts them again if the catalog has changed.
    fn census(&self) -> Census {
        let version = self.node.catalog_version();
        let mut census = self.census.lock();
        if census.version < version {
            *census = self.take_census();
        }
        *census
    }

    /// Counts the teams. It also tells the node which team each principal is in, so that a new
    /// leader can count the existing locks against the teams' quotas.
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

    /// The request's [`Call`] with the team against which the leader counts new grants and leases.
    pub(crate) fn call(&self, request: &Request<'_>) -> Call {
        let team = self
            .of(&request.caller)
            .map(|team| Team { teams: self.census().locking_teams, ..team });
        // `self.hasher` has a random key, so its result would differ from node to node.
        let scope = BuildHasherDefault::<DefaultHasher>::new().hash_one(&request.caller.scope);
        Call { team: team.filter(|team| team.teams > 0), scope, ..request.call }
    }

    /// Takes one unit of `quota` for the caller's team, or refuses the request. Returns `None` if
    /// the caller has no team.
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

    /// Runs a change that writes an audit record, unless the caller's team has used up its quota of
    /// such records. A change that fails does not count, because the records of refusals are
    /// limited separately.
    pub(crate) async fn audited<T, E: Into<ApiError>>(
        &self,
        caller: &Identity,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ApiError> {
        let Some(team) = self.of(caller) else { return change.await.map_err(Into::into) };
        // Count the record before the change runs, because the change goes on if the client hangs
        // up and this future is dropped.
        let cost = self.pay_record(team, caller)?;
        change.await.map_err(|refusal| {
            self.audit_full_at.lock().entry(team.id).and_modify(|full_at| *full_at -= cost);
            refusal.into()
        })
    }

    /// Takes one audit record from the team's token bucket. Returns the time that the bucket needs
    /// to refill by one record.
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

    /// Counts a request on a client's connection against its team's quota, until the result is
    /// dropped. Renewals, releases and batches are not counted, so that a quota never costs a
    /// holder its lock.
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
            Some("csv" | "xlsx") => &self.exports,
            Some("css" | "js" | "svg" | "woff2") => return Ok(None),
            _ => &self.pages,
        };
        self.take(quota, &request.caller)
    }

    /// Counts a large response against its team's quota of unread bytes. If the quota is used up,
    /// the `charge` is marked as not fitting.
    pub(crate) fn on_answer(&self, caller: Option<&Identity>, charge: Option<&mut Charge>) {
        let Some((caller, charge)) = caller.zip(charge) else { return };
        match self.take_many(&self.answers, caller, charge.bytes as u64) {
            Ok(portion) => charge.portion = portion,
            Err(_) => charge.fits = false,
        }
    }

    /// Whether a connection may stay open after its response. A connection counts against the first
    /// team that uses it, and is closed if that team has no quota left.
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

    /// The warning for `leasehold attention` if a quota has recently refused a request.
    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let (over, ago) = self.node.last_over_quota().filter(|(_, ago)| *ago < RECENT)?;
        let OverQuota { principal, bound, reserve } = over;
        let finding = format!(
            "The team of `{principal}` (all callers with the same scope) had a request refused {} \
             s ago, because it had used its quota of {bound}.",
            ago.as_secs()
        );
        let advice = "Look for a leak in its clients, raise the limit, or change \
            `--team-reserve-percent`.";
        Some(
            Concern::new(Severity::Warning, "team_quota", finding, reserve, reserve).advise(advice),
        )
    }
}

/// Counts the teams that have a live credential with at least this role. Returns 0 if all such
/// credentials have the same scope or the same principal, because nobody needs protection then.
fn count_teams(credentials: &StoredCredentials, role: Role) -> u32 {
    let counted = || credentials.live().filter(|(_, it)| it.role >= role);
    let scopes: HashSet<&Scope> = counted().map(|(_, caller)| &caller.scope).collect();
    // The JWT claim rules of one issuer share a principal but stand for different callers, so the
    // claims are compared too.
    let principals: HashSet<_> = counted().map(|(it, _)| (&it.principal, &it.claims)).collect();
    if scopes.len() < 2 || principals.len() < 2 {
        return 0;
    }
    scopes.iter().filter(|scope| !scope.is_whole()).count() as u32
}
