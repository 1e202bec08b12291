//! Applies the actions of operators.
//!
//! Every `Administer` command leaves an audit record, even if it is refused.
//!
//! The *catalog*, which stores policies and credentials, is changed by another command,
//! `WriteCatalog`. If that is refused it leaves no audit record, so the refusal is recorded by a
//! separate action, `RefuseCatalog`.

use crate::command::{Action, Administer, CatalogAudit, EndedHow, Expected, Stage, WriteCatalog};
use crate::ids::{LeaseId, Revision};
use crate::limits::{DOMAINS_MAX, DomainLimits, DomainSettings};
use crate::machine::Step;
use crate::outcome::{AuditRecord, AuditResult, Bound, EventKind, Outcome, Refusal};
use std::sync::Arc;

impl Step<'_> {
    pub(crate) fn administer(&mut self, order: &Administer) -> Outcome {
        let outcome = match &order.action {
            Action::ForceRelease { resource, token, when } => {
                self.force_release(resource, *token, *when)
            }
            Action::RevokeLease { lease } => self.revoke_lease(*lease),
            Action::ForgetJob { resource } => self.forget_job(resource),
            Action::SetDomain { domain, limits, expected } => {
                match self.set_domain(domain, *limits, *expected) {
                    Ok(version) => Outcome::DomainSet { version },
                    Err(refusal) => Outcome::Refused(refusal),
                }
            }
            // Grants nothing for a while after a possible loss of log entries, and makes all later
            // tokens exceed `floor`.
            Action::PauseGrants { floor, ttl_ms } => self.pause_grants(*floor, *ttl_ms),
            Action::ResumeGrants => self.end_grant_pause(),
            // These actions only leave an audit record. Raft or `WriteCatalog` makes any change.
            Action::ChangeCluster { .. }
            | Action::ChangeCatalog { .. }
            | Action::RefuseCatalog { .. } => Outcome::Done { more: false },
        };
        let result = match &order.action {
            Action::ChangeCluster { stage: Stage::Begun, .. } => AuditResult::Begun,
            Action::ChangeCluster { stage: Stage::Refused, .. } | Action::RefuseCatalog { .. } => {
                AuditResult::Refused
            }
            _ => AuditResult::of(&outcome),
        };
        let record = AuditRecord { order: order.clone(), result };
        self.emit(EventKind::Audited(Arc::new(record)));
        outcome
    }

    fn revoke_lease(&mut self, lease: LeaseId) -> Outcome {
        match self.state.live_lease(lease) {
            Ok(_) => self.end_all(&[lease], EndedHow::Revoked),
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Sets the limits of a domain (the locks whose names have the same first segment), or removes
    /// them if `limits` is `None`. Returns the version that its settings have afterwards, if it has
    /// any.
    fn set_domain(
        &mut self,
        domain: &Arc<str>,
        limits: Option<DomainLimits>,
        expected: Expected,
    ) -> Result<Option<Revision>, Refusal> {
        let before = self.state.domains.get(domain).copied();
        let current = before.map(|settings| settings.version);
        let as_expected = match expected {
            Expected::Any => true,
            Expected::Absent => current.is_none(),
            Expected::Version(version) => current == Some(version),
        };
        if !as_expected {
            return Err(Refusal::VersionDiffers { current });
        }
        if before.is_none() && limits.is_some() && self.state.domains.len() >= DOMAINS_MAX {
            let max = DOMAINS_MAX as u64;
            return Err(Refusal::Full { bound: Bound::Domains, max, queue_length: 0 });
        }
        if before.map(|settings| settings.limits) == limits {
            return Ok(current);
        }
        // The version of the new settings is the revision that `DomainChanged` gets below.
        let version = Revision(self.state.head.revision + 1);
        match limits {
            Some(limits) => {
                self.state.domains.insert(domain.clone(), DomainSettings { limits, version });
            }
            None => drop(self.state.domains.remove(domain)),
        }
        self.emit(EventKind::DomainChanged { domain: domain.clone() });
        Ok(limits.map(|_| version))
    }

    /// Applies all writes of the command to the catalog, or none if the command is refused.
    ///
    /// A refusal leaves no audit record. So as long as the catalog was never written, the history
    /// contains no record that a release without the catalog could not read.
    pub(crate) fn write_catalog(&mut self, write: &WriteCatalog) -> Outcome {
        let catalog = &mut self.state.catalog;
        if let Err(refusal) = catalog.check(write) {
            return Outcome::Refused(refusal);
        }
        write.writes.iter().for_each(|(key, value)| catalog.set(key, value.as_ref()));
        catalog.version = catalog.version.saturating_add(1);
        // `rebinds` has the name prefixes of the locks whose policies this write changes, so that
        // earlier verdicts on those locks no longer count. `None` stands for all locks.
        match &write.rebinds {
            Some(prefixes) => prefixes.iter().for_each(|prefix| self.note_rebinding(prefix)),
            None => self.note_rebinding(""),
        }
        if let Some(audit) = write.audit.clone() {
            let CatalogAudit { by, source, reason, action, target, settings } = audit;
            self.emit(EventKind::CatalogChanged { action: action.clone(), target: target.clone() });
            let action = Action::ChangeCatalog { action, target };
            let order = Administer { by, source, reason, action, settings };
            let record = AuditRecord { order, result: AuditResult::Done };
            self.emit(EventKind::Audited(Arc::new(record)));
        }
        Outcome::Done { more: false }
    }
}

impl AuditResult {
    fn of(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Refused(Refusal::LeaseEnded { .. } | Refusal::LeaseUnknown) => Self::NoLease,
            Outcome::Refused(Refusal::VersionDiffers { .. }) => Self::VersionDiffers,
            Outcome::Refused(Refusal::Full { .. }) => Self::Full,
            Outcome::Refused(Refusal::NoJob | Refusal::Held(_)) => Self::Refused,
            Outcome::Refused(_) => Self::NotLive,
            _ => Self::Done,
        }
    }
}
