//! Refuses new holders in a domain while its current holders are slow, and reports on those
//! holders.
//!
//! A domain can have a *hold target*, the longest hold time that is still of use. While holders
//! take longer, for example because their database is slow, the leader admits only as many as
//! finish in time. `leader::hub::holders` keeps the counts. This file decides which acquires the
//! limit applies to, and what a refused client is told.
//!
//! The limit applies only to a new acquire that would be granted at once. A waiter adds no load to
//! the database, a retry may have its grant already, and the winner of a leader election does no
//! work under its lock. No request waits for the limit, so the limit cannot cause a deadlock.

use crate::answer::{Failure, HoldersSlow, Wait};
use crate::leader::hub::holders::{Admitted, Asking};
use crate::node::Node;
use crate::runtime;
use crate::verbs::batch::Operation;
use leasehold_core::command::Acquire;
use leasehold_core::{LockTable, Token};
use leasehold_gate::HolderStatus;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// A caller with a longer wait than this is taken for a job, which should retry until it gets its
/// turn. One with a shorter wait is taken for a request handler, which should fail fast because its
/// own user is waiting.
const SHORT_WAIT_MS_MAX: u64 = 5_000;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);
/// The most grants that [`Node::holds_since`] looks at. It holds the table's lock, so it must stay
/// short.
const GRANTS_SEARCHED: usize = 20_000;

impl Node {
    /// Fails if the limit on the domain's holders would refuse this acquire now. Call this before
    /// the policies, so that a refusal costs no evaluation.
    pub fn check_holders(&self, request: &Acquire, wait: Wait) -> Result<(), Failure> {
        self.admit_holder(&self.table(), request, Some(wait)).map(drop)
    }

    /// Applies the limits on holders to an ordered batch, and returns a result for each operation.
    ///
    /// The acquires of one domain are all admitted or all refused, because the caller has no use
    /// for only some of its locks.
    #[must_use]
    pub fn check_holders_of_batch(&self, operations: &[Operation]) -> Vec<Result<(), Failure>> {
        let table = self.table();
        let new_holders = operations.iter().map(|operation| match operation {
            Operation::Acquire(request) if self.adds_holder(&table, request) => Some(request),
            _ => None,
        });
        let new_holders = Vec::from_iter(new_holders);
        // One acquire is checked for each domain: the one with the longest `holding`, the list of
        // the locks that its client already holds. A client that holds a lock of the domain is
        // always admitted, and that must hold for its other acquires too.
        let mut speakers = Vec::from_iter(new_holders.iter().flatten());
        speakers.sort_by_key(|request| Reverse(request.holding.len()));
        let mut verdicts = BTreeMap::new();
        for request in speakers {
            let judge = || self.admit_holder(&table, request, Some(Wait::default())).map(drop);
            verdicts.entry(request.resource.domain()).or_insert_with(judge);
        }
        let verdict = |request: &Acquire| verdicts[request.resource.domain()].clone();
        new_holders.into_iter().map(|request| request.map_or(Ok(()), verdict)).collect()
    }

    /// Counts an acquire among the holders of its domain until the returned guard is dropped, or
    /// refuses it. Returns `None` if the limit does not apply.
    ///
    /// `wait` is `None` for an acquire of an ordered batch. That batch was admitted as a whole, so
    /// the acquire is only counted.
    pub(crate) fn admit_holder(
        &self,
        table: &LockTable,
        request: &Acquire,
        wait: Option<Wait>,
    ) -> Result<Option<Admitted>, Failure> {
        if !self.adds_holder(table, request) {
            return Ok(None);
        }
        // The client libraries retry a refused request until its wait ends, unless the refusal
        // names no delay, or the request has asked to fail fast with `shed_early`.
        let repeats = wait.is_some_and(|wait| wait.ms > 0 && !wait.shed_early);
        let asking = match wait {
            None => Asking::Judged,
            Some(wait) if repeats && wait.ms > SHORT_WAIT_MS_MAX => Asking::WithLongWait,
            Some(_) => Asking::Once,
        };
        let status = match self.hub().holders.admit(table, request, asking) {
            Ok(admitted) => return Ok(admitted),
            Err(status) => status,
        };
        let domain = request.resource.domain();
        // If the first refusal comes while a commit is overdue, the holders may only be waiting for
        // the log to take their releases. That is not their fault, so start counting afresh.
        if status.refused == 1 && self.has_waited_for_commit(status.target / 4) {
            self.hub().holders.forget_domain(domain);
            return Ok(None);
        }
        // A request handler must get its thread back at once. So name no delay, which keeps its
        // client library from retrying.
        let must_be_freed = repeats && asking == Asking::Once;
        let retry_after = RETRY_AFTER_MAX.min(status.target / 2);
        Err(Failure::HoldersSlow(Box::new(HoldersSlow {
            domain: domain.to_owned(),
            status,
            retry_after_ms: (!must_be_freed).then(|| runtime::ms(retry_after)),
        })))
    }

    fn has_waited_for_commit(&self, time: Duration) -> bool {
        let since = self.hub().memory().waits_for_commit_since();
        since.is_some_and(|since| runtime::since(since) > time)
    }

    /// Whether the request would at once add a holder to a domain that has a hold target.
    fn adds_holder(&self, table: &LockTable, request: &Acquire) -> bool {
        table.hold_target(request.resource.domain()).is_some()
            && table.is_free_for(request)
            && !request.is_candidacy()
            && !table.remembers(request)
            && !self.inner.leader.quota.follows_another(request)
    }

    /// The limit on a domain's holders. `None` if it has no hold target, or this node does not
    /// lead.
    #[must_use]
    pub fn holder_status(&self, domain: &str) -> Option<HolderStatus> {
        self.hub().term()?;
        self.hub().holders.status(&self.table(), domain)
    }

    /// The number of live grants in `domain`, or with `None` in all domains. The winners of leader
    /// elections are left out. Only the leader knows this number.
    #[must_use]
    pub fn holders_in(&self, domain: Option<&str>) -> u64 {
        self.hub().memory().ages.census.of(domain)
    }

    /// The ages of a domain's live grants whose token is at least `token`, oldest first. The
    /// winners of leader elections are left out.
    #[must_use]
    pub fn holds_since(&self, domain: &str, token: Token) -> Vec<Duration> {
        let table = self.table();
        let memory = self.hub().memory();
        let grants = table.grants_from(token).take(GRANTS_SEARCHED);
        let own = grants.filter(|grant| grant.resource.domain() == domain && !grant.is_elected());
        own.filter_map(|grant| memory.ages.of_grant(grant)).collect()
    }
}
