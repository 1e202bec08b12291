//! Refuses new holders while those of their domain are slow, and tells how many hold.
//!
//! Only an acquire that would be granted now is judged. A waiter adds no load to the resource, a
//! repeat may have its grant already, and an election does no work under its lock. Nobody waits for
//! the limit, so the limit cannot cause a deadlock.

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

/// A caller that would wait longer is a job, which wants its turn. Others serve somebody who waits.
const SHORT_WAIT_MS_MAX: u64 = 5_000;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);
/// The search for stuck grants holds the table lock, so it must stay short.
const GRANTS_SEARCHED: usize = 20_000;

impl Node {
    /// Refuses an acquire that its domain has no room for, so that no policy is asked about it.
    pub fn check_holders(&self, request: &Acquire, wait: Wait) -> Result<(), Failure> {
        self.admit_holder(&self.table(), request, Some(wait)).map(drop)
    }

    /// The verdict on each operation of an ordered batch. A batch is judged once for each domain,
    /// because its caller has no use for some of its locks.
    #[must_use]
    pub fn check_holders_of_batch(&self, operations: &[Operation]) -> Vec<Result<(), Failure>> {
        let table = self.table();
        let new_holders = operations.iter().map(|operation| match operation {
            Operation::Acquire(request) if self.adds_holder(&table, request) => Some(request),
            _ => None,
        });
        let new_holders = Vec::from_iter(new_holders);
        // A caller that holds a lock of the domain is admitted, so an acquire that names held locks
        // speaks for the others.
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

    /// Counts an acquire among the holders of its domain, or refuses it. Without `wait`, the acquire
    /// is part of an ordered batch, which was judged before.
    pub(crate) fn admit_holder(
        &self,
        table: &LockTable,
        request: &Acquire,
        wait: Option<Wait>,
    ) -> Result<Option<Admitted>, Failure> {
        if !self.adds_holder(table, request) {
            return Ok(None);
        }
        // The clients repeat a request that was shed until its wait ends, unless it has `shed_early`
        // or the refusal names no delay.
        let repeats = wait.is_some_and(|wait| wait.ms > 0 && !wait.shed_early);
        let asking = match wait {
            None => Asking::Judged,
            Some(wait) if repeats && wait.ms > SHORT_WAIT_MS_MAX => Asking::Patiently,
            Some(_) => Asking::Once,
        };
        let status = match self.hub().holders.admit(table, request, asking) {
            Ok(admitted) => return Ok(admitted),
            Err(status) => status,
        };
        let domain = request.resource.domain();
        // Holders that only wait for the log to take their releases are not slow.
        if status.refused == 1 && self.has_waited_for_commit(status.target / 4) {
            self.hub().holders.forget_domain(domain);
            return Ok(None);
        }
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

    /// Whether the request would add a holder to a domain that has a hold target.
    fn adds_holder(&self, table: &LockTable, request: &Acquire) -> bool {
        table.hold_target(request.resource.domain()).is_some()
            && table.is_free_for(request)
            && !request.is_candidacy()
            && !table.remembers(request)
            && !self.inner.leader.quota.follows_another(request)
    }

    /// The limit on a domain's holders. `None` if it has no hold target, or this node does not lead.
    #[must_use]
    pub fn holder_status(&self, domain: &str) -> Option<HolderStatus> {
        self.hub().term()?;
        self.hub().holders.status(&self.table(), domain)
    }

    /// How many grants a domain has, or all domains have, apart from elections. Ask only the leader.
    #[must_use]
    pub fn holders_in(&self, domain: Option<&str>) -> u64 {
        self.hub().memory().ages.census.of(domain)
    }

    /// The ages of a domain's live grants from `token` on, oldest first and apart from elections.
    #[must_use]
    pub fn holds_since(&self, domain: &str, token: Token) -> Vec<Duration> {
        let table = self.table();
        let memory = self.hub().memory();
        let grants = table.grants_from(token).take(GRANTS_SEARCHED);
        let own = grants.filter(|grant| grant.resource.domain() == domain && !grant.is_elected());
        own.filter_map(|grant| memory.ages.of_grant(grant)).collect()
    }
}
