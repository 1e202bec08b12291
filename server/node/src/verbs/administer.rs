//! The actions of operators, such as a forced release or a change of a domain's settings, and the
//! audit log that records them.
//!
//! Applying an operator's command writes its audit record, whether the action succeeds or not. But
//! each principal has only a daily *ration* of records for refused actions, so that a flood of them
//! cannot push other records out of the audit log.
//!
//! A change of the members or the leader is recorded before it begins and after it ends. If the
//! leader is gone by then, the next one writes the second record (`leader::takeover`).

use crate::answer::{AtRevision, Call, Failure, Page};
use crate::leader::hub::cell::Committed;
use crate::leader::propose::Class;
use crate::node::Node;
use crate::runtime;
use crate::storage::history::Audited;
use crate::verbs::jobs::check_jobs_supported;
use leasehold_core::command::{
    Action, Administer, Caller, ClusterChange, Expected, ForceWhen, GrantRef, Stage,
};
use leasehold_core::limits::{DomainLimits, DomainSettings};
use leasehold_core::outcome::{AuditRecord, AuditResult, Outcome, Refusal};
use leasehold_core::{Command, LeaseId, LockTable, Principal, ResourceName, Revision, Token};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// What the audit record of an operator's action says besides the action itself.
#[derive(Debug, Clone)]
pub struct Operator {
    /// Who made the request.
    pub by: Principal,
    /// The address that the request came from.
    pub source: Arc<str>,
    /// The reason.
    pub reason: Arc<str>,
    /// What the action sets, as a JSON object.
    pub settings: Option<Arc<str>>,
}

impl Operator {
    /// Adds what the action sets. Readers of the audit log see it, so it must contain no secret.
    #[must_use]
    pub fn with_settings(self, settings: &serde_json::Value) -> Self {
        Self { settings: Some(settings.to_string().into()), ..self }
    }
}

/// What a forced release did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForceReleased {
    /// Whether the grant has ended. If not, it ends at its deadline.
    pub ended: bool,
    /// Milliseconds until the deadline; 0 if it has ended.
    pub expires_in_ms: u64,
    /// Whether the old holder may still believe in its grant while the next one has the lock.
    pub overlap: bool,
}

/// An audit record with its revision and time.
#[derive(Debug, Clone)]
pub struct AuditEntry {
    /// Its revision.
    pub revision: u64,
    /// When, by the proposer's wall clock.
    pub at_ms: u64,
    /// Who, what, why and with what result.
    pub record: Arc<AuditRecord>,
}

impl AuditEntry {
    /// The name of the policy binding that this action has changed or deleted, if any.
    #[must_use]
    pub fn changed_binding(&self) -> Option<&str> {
        let change = self.record.order.action.binding_change()?;
        (self.record.result == AuditResult::Done).then_some(change.name)
    }
}

impl From<Audited> for AuditEntry {
    fn from(audited: Audited) -> Self {
        Self { revision: audited.revision, at_ms: audited.at_ms, record: audited.record }
    }
}

impl Node {
    /// Ends a grant against its holder's will: at its deadline, or now.
    ///
    /// # Errors
    /// [`Failure::Gone`] if the token does not hold the resource (any more).
    pub async fn force_release(
        &self,
        call: Call,
        operator: Operator,
        resource: ResourceName,
        token: Token,
        when: ForceWhen,
    ) -> Result<AtRevision<ForceReleased>, Failure> {
        self.inner.replica.check_leading()?;
        let lease = self.table().grant(token).map(|grant| grant.lease);
        // Assume an overlap if the deadline is unknown.
        let believed = lease.and_then(|lease| self.hub().deadline(lease));
        let overlap = believed.is_none_or(|at| at > runtime::now());
        let action = Action::ForceRelease { resource: resource.clone(), token, when };
        let foresee = |table: &LockTable| {
            let holds = table.grant(token).is_some_and(|grant| grant.resource == resource);
            (!holds).then_some(Refusal::NotLive)
        };
        let entry = self.administer_rationed(call, operator.clone(), action, foresee).await?;
        match entry.value {
            Outcome::Done { .. } => {}
            Outcome::Refused(Refusal::NotLive) => {
                // `explain_gone` shows an ended grant only to its owner. An operator may see any
                // grant, so ask in the owner's name.
                let record = self.record(token).await?;
                let owner = record.map(|record| record.grant.owner.principal.clone());
                let caller = Caller { principal: owner.unwrap_or(operator.by), client: None };
                return Err(self.explain_gone(&GrantRef { resource, token, caller }).await?);
            }
            outcome => return Err(self.explain_outcome("an operator's command", outcome)),
        }
        let hub = self.hub();
        let value = match when {
            ForceWhen::Drain => ForceReleased {
                ended: false,
                expires_in_ms: lease
                    .and_then(|lease| hub.grant_expires_in_ms(lease, token))
                    .unwrap_or(0),
                overlap: false,
            },
            ForceWhen::Now => ForceReleased { ended: true, expires_in_ms: 0, overlap },
        };
        Ok(AtRevision { value, revision: entry.revision })
    }

    /// Ends any client's lease, with its grants and its places in queues.
    pub async fn revoke_lease(
        &self,
        call: Call,
        operator: Operator,
        lease: LeaseId,
    ) -> Result<AtRevision<()>, Failure> {
        self.inner.replica.check_leading()?;
        let foresee = |table: &LockTable| table.lease(lease).err();
        let entry = self
            .administer_rationed(call, operator, Action::RevokeLease { lease }, foresee)
            .await?;
        match entry.value {
            Outcome::Done { .. } => Ok(AtRevision { value: (), revision: entry.revision }),
            outcome => Err(self.explain_outcome("an operator's command", outcome)),
        }
    }

    /// Forgets a job with its runs and its alert. Fails while the job runs.
    pub async fn forget_job(
        &self,
        call: Call,
        operator: Operator,
        resource: ResourceName,
    ) -> Result<AtRevision<()>, Failure> {
        self.inner.replica.check_leading()?;
        check_jobs_supported(&self.table())?;
        let action = Action::ForgetJob { resource: resource.clone() };
        let foresee = |table: &LockTable| table.why_not_forget(&resource);
        let entry = self.administer_rationed(call, operator, action, foresee).await?;
        match entry.value {
            Outcome::Done { .. } => Ok(AtRevision { value: (), revision: entry.revision }),
            outcome => Err(self.explain_outcome("an operator's command", outcome)),
        }
    }

    /// Sets or, with `None`, removes a domain's limits. Returns their new version. Fails with
    /// [`Refusal::VersionDiffers`] unless the old version is as `expected`.
    pub async fn set_domain(
        &self,
        call: Call,
        operator: Operator,
        domain: Arc<str>,
        limits: Option<DomainLimits>,
        expected: Expected,
    ) -> Result<AtRevision<Option<Revision>>, Failure> {
        self.inner.replica.check_open()?;
        let action = Action::SetDomain { domain, limits, expected };
        let entry = self.administer(call, operator, action).await?;
        match entry.outcome {
            Outcome::DomainSet { version } => {
                Ok(AtRevision { value: version, revision: entry.revision })
            }
            outcome => Err(self.explain_outcome("an operator's command", outcome)),
        }
    }

    /// Ends a grant pause early. That is the time without new grants after a restore or a loss of
    /// log entries. Returns whether there was one.
    pub async fn resume_grants(&self, call: Call, operator: Operator) -> Result<bool, Failure> {
        self.inner.replica.check_leading()?;
        let entry = self.administer(call, operator, Action::ResumeGrants).await?;
        Ok(matches!(entry.outcome, Outcome::Done { .. }))
    }

    /// Writes the audit record for the start or the end of a change of members or leader. If the
    /// record of the start fails, the caller must not make the change.
    pub async fn note_cluster_change(
        &self,
        call: Call,
        operator: Operator,
        change: ClusterChange,
        stage: Stage,
    ) -> Result<AtRevision<()>, Failure> {
        self.inner.replica.check_leading()?;
        let entry =
            self.administer(call, operator, Action::ChangeCluster { change, stage }).await?;
        self.expect_done("an operator", entry)
    }

    /// Counts a refused change against the operator's ration. Returns `None` if it gets no audit
    /// record. Otherwise returns the operator, whose reason now also tells how many refusals were
    /// left out before.
    pub(super) fn ration_refusal(&self, mut operator: Operator) -> Option<Operator> {
        // Anonymous callers may change everything, so a ration would protect nothing from them.
        if operator.by.is_anonymous() {
            return Some(operator);
        }
        let skipped = self.inner.leader.refusals.lock().count(&operator.by, runtime::now());
        let Some(skipped) = skipped else {
            self.inner.metrics.count_refusal("audit");
            return None;
        };
        if skipped > 0 {
            let reason = format!("{} (after {skipped} refusals without a record)", operator.reason);
            operator.reason = reason.into();
        }
        Some(operator)
    }

    /// Commits an action, unless it would be refused and the operator has used up the ration.
    ///
    /// The lock table audits every action that it applies, so such an action must be kept out of
    /// the log. `foresee` predicts the refusal from the current table.
    async fn administer_rationed(
        &self,
        call: Call,
        mut operator: Operator,
        action: Action,
        foresee: impl Fn(&LockTable) -> Option<Refusal>,
    ) -> Result<AtRevision<Outcome>, Failure> {
        let foreseen = || foresee(&self.table());
        if foreseen().is_some() {
            match self.ration_refusal(operator.clone()) {
                Some(with_sum) => operator = with_sum,
                None => {
                    // Confirm the leadership before refusing from memory. A deposed leader does not
                    // know the newest grants and leases.
                    self.confirm_read(false).await?;
                    if let Some(refusal) = foreseen() {
                        let value = Outcome::Refused(refusal);
                        return Ok(AtRevision { value, revision: self.revision() });
                    }
                }
            }
        }
        let entry = self.administer(call, operator, action).await?;
        Ok(AtRevision { value: entry.outcome, revision: entry.revision })
    }

    pub(super) async fn administer(
        &self,
        call: Call,
        operator: Operator,
        action: Action,
    ) -> Result<Committed, Failure> {
        let Operator { by, source, reason, settings } = operator;
        let order = Administer { by, source, reason, action, settings };
        self.batcher()
            .commit(Class::Release, Command::Administer(Box::new(order)), call.deadline)
            .await
    }

    /// A domain's own settings.
    pub async fn domain(
        &self,
        domain: &str,
    ) -> Result<AtRevision<Option<DomainSettings>>, Failure> {
        self.confirm_read(false).await?;
        let table = self.table();
        Ok(AtRevision { value: table.domain(domain), revision: table.revision() })
    }

    /// Domains with settings of their own, by name, a page at a time.
    pub async fn domains(
        &self,
        scope: &leasehold_core::Scope,
        after: Option<&str>,
        limit: usize,
    ) -> Result<AtRevision<Page<(Arc<str>, DomainSettings)>>, Failure> {
        self.confirm_read(false).await?;
        let table = self.table();
        let mut slice = table.domains(after, if scope.is_whole() { limit } else { usize::MAX });
        slice.items.retain(|(name, _)| scope.covers_domain(name));
        if slice.items.len() > limit {
            slice.items.truncate(limit);
            slice.next = slice.items.last().map(|(name, _)| Arc::clone(name));
        }
        let total = scope.is_whole().then(|| table.domains_len() as u64);
        let next = slice.next.map(|name| name.to_string());
        let value = Page { items: slice.items, next, total };
        Ok(AtRevision { value, revision: table.revision() })
    }

    /// The most records that [`Node::local_audit`] returns. The limit keeps the call cheap, because
    /// each open dashboard makes it every two seconds.
    pub const LOCAL_AUDIT_MAX: usize = 5_000;

    /// The audit records from this period, newest first, without their settings and the rules
    /// of bindings. It reads this node's own copy, and so needs no leader.
    pub async fn local_audit(&self, dates_ms: Range<u64>) -> Result<Vec<AuditEntry>, Failure> {
        let found =
            self.read_history(move |it| it.audit_of(&dates_ms, Self::LOCAL_AUDIT_MAX)).await?;
        Ok(found.into_iter().map(AuditEntry::from).collect())
    }

    /// Audit records within `stamps` and before revision `before`, newest first. Long records end a
    /// page early.
    pub async fn audit(
        &self,
        stamps: RangeInclusive<u64>,
        before: Option<u64>,
        limit: usize,
    ) -> Result<AtRevision<Page<AuditEntry>>, Failure> {
        self.confirm_read(false).await?;
        let revision = self.table().revision();
        let (found, more) =
            self.read_history(move |it| it.audit_page(&stamps, before, limit)).await?;
        let next = found.last().filter(|_| more).map(|last| last.revision.to_string());
        let items = found.into_iter().map(AuditEntry::from).collect();
        Ok(AtRevision { value: Page { items, next, total: None }, revision })
    }
}
