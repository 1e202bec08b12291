//! Decides which acquires the limit on holders applies to, and reports on slow holders. The rule
//! itself is [`leasehold_gate::Holders`].
//!
//! The limit applies only to a new acquire that would be granted at once. A waiter adds no load to
//! the database, a retry may have its grant already, and the winner of a leader election does no
//! work under its lock. The run of a scheduled job cannot wait, so a refusal would lose it.
//! No request waits for the limit, so the limit cannot cause a deadlock.

use crate::answer::{Call, Failure, HoldersSlow, Wait};
use crate::leader::hub::Memory;
use crate::node::Node;
use crate::verbs::admit::Sent;
use crate::verbs::batch::Operation;
use leasehold_core::LockTable;
use leasehold_core::command::Acquire;
use leasehold_gate::{Admitted, Caller, SlowHolders, WaitClass};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

impl Node {
    /// Fails if the limit on holders would refuse this acquire now. Call this before the policies,
    /// so that a refusal costs no evaluation.
    pub fn check_holders(&self, call: Call, request: &Acquire, wait: Wait) -> Result<(), Failure> {
        self.admit_holder(&self.table(), call, request, Sent::Alone(wait)).map(drop)
    }

    /// Applies the limit on holders to an ordered batch, and returns a result for each operation.
    ///
    /// The acquires of one kind are all admitted or all refused, because the caller has no use for
    /// only some of its locks.
    #[must_use]
    pub fn check_holders_of_batch(
        &self,
        call: Call,
        operations: &[Operation],
    ) -> Vec<Result<(), Failure>> {
        let table = self.table();
        let new_holders = operations.iter().map(|operation| match operation {
            Operation::Acquire(request, wait) if self.adds_holder(&table, request, *wait) => {
                Some(((request.resource.domain(), wait.hold_target_ms), request, *wait))
            }
            _ => None,
        });
        let new_holders = Vec::from_iter(new_holders);
        // One acquire is checked for each kind: the one with the longest `holding`, the list of the
        // locks that its client already holds. A client that holds a lock of the domain is always
        // admitted, and that must hold for its other acquires too.
        let mut speakers = Vec::from_iter(new_holders.iter().flatten());
        speakers.sort_by_key(|(_, request, _)| Reverse(request.holding.len()));
        let mut verdicts = BTreeMap::new();
        for (kind, request, wait) in speakers {
            let judge = || self.admit_holder(&table, call, request, Sent::Alone(*wait)).map(drop);
            verdicts.entry(*kind).or_insert_with(judge);
        }
        let verdict = |(kind, _, _)| verdicts[&kind].clone();
        new_holders.into_iter().map(|holder| holder.map_or(Ok(()), verdict)).collect()
    }

    /// Counts an acquire among the holders of its kind until the returned guard is dropped, or
    /// refuses it. Returns `None` if it is not counted.
    ///
    /// An ordered batch was admitted as a whole, so its acquires are only counted.
    pub(crate) fn admit_holder(
        &self,
        table: &LockTable,
        call: Call,
        request: &Acquire,
        sent: Sent,
    ) -> Result<Option<Admitted>, Failure> {
        let wait = sent.wait();
        if !self.adds_holder(table, request, wait) {
            return Ok(None);
        }
        let domain = request.resource.domain();
        let caller = Caller {
            domain,
            team: call.scope,
            // Such a caller would rather be refused than delayed.
            wait_ms: if wait.shed_early { 0 } else { wait.asked_ms },
            own_target_ms: wait.hold_target_ms,
            domain_target_ms: table.hold_target_ms(domain),
        };
        let mut memory = self.hub().memory();
        memory.note_if_idle();
        let may_refuse = !sent.is_in_batch() && !has_place(&mut memory, table, request, &caller);
        memory.holders.admit(&caller, may_refuse).map_err(|refusal| {
            Failure::HoldersSlow(Box::new(HoldersSlow { domain: domain.to_owned(), refusal }))
        })
    }

    /// Whether the request would be granted at once, and so add a holder.
    fn adds_holder(&self, table: &LockTable, request: &Acquire, wait: Wait) -> bool {
        // The last test is the dearest, and matters only for a request that can be refused.
        let may_be_limited = wait.hold_target_ms.is_some()
            || WaitClass::of(wait.asked_ms) == WaitClass::Long
            || table.hold_target_ms(request.resource.domain()).is_some();
        table.is_free_for(request)
            && !request.is_candidacy()
            && request.job.is_none()
            && !table.remembers(request)
            && !(may_be_limited && self.inner.leader.quota.follows_another(request))
    }

    /// The limited kinds, and the slow holders without a target. Only the leader has any.
    #[must_use]
    pub fn slow_holders(&self) -> Vec<SlowHolders> {
        self.hub().memory().holders.slow()
    }

    /// Remembers which holders the leader finds slow, in case this node becomes the next leader.
    pub fn note_slow_holders(&self, slow: Vec<SlowHolders>) {
        self.hub().note_slow_holders(slow);
    }

    /// The number of live grants in `domain`, or with `None` in all domains. The winners of leader
    /// elections are left out. Only the leader knows this number.
    #[must_use]
    pub fn holders_in(&self, domain: Option<&str>) -> u64 {
        self.hub().memory().ages.census.of(domain)
    }

    /// The first `limit` domains that have locks.
    #[must_use]
    pub fn domains_in_use(&self, limit: usize) -> Vec<String> {
        self.table().domains_in_use(limit).into_iter().map(str::to_owned).collect()
    }
}

/// Whether the caller declares a recent lock of the domain that already gives it a place among the
/// holders. Refusing its second lock would waste that place.
///
/// A lock without a target gives no place. So a caller can put the target on an inner lock alone,
/// which it takes only when it needs the database.
fn has_place(
    memory: &mut Memory,
    table: &LockTable,
    request: &Acquire,
    caller: &Caller<'_>,
) -> bool {
    let recent = 2 * Duration::from_millis(caller.domain_target_ms.unwrap_or(0).into());
    let held = request.holding.iter().filter_map(|named| table.grant(named.token));
    held.filter(|grant| grant.resource.domain() == caller.domain && !grant.is_elected()).any(
        |grant| {
            // A waiter is not counted. Under the domain's target, it has the place of the holder
            // before it.
            let has_taken_over = grant.ticket.is_some()
                && memory.ages.of_grant(grant).is_some_and(|age| age < recent);
            has_taken_over || memory.holders.takes_place(grant.token.0)
        },
    )
}
