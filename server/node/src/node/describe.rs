//! Completes responses with what the replicated lock table does not know.
//!
//! The deadlines of leases and the times of renewals are only in the leader's memory, the *hub*.
//! Ended grants are only in the history. Callers must not hold the table's lock, because several of
//! these functions take it themselves.

use super::Node;
use crate::answer::{AtRevision, Failure, Gone, Holder, LeaseStatus};
use crate::leader::hub::cell::Committed;
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::storage::history::History;
use leasehold_core::Token;
use leasehold_core::command::{GrantRef, Holding};
use leasehold_core::outcome::{Blockers, Bound, GrantRecord, Outcome, Refusal};
use leasehold_core::view::LeaseView;
use std::sync::Arc;

impl Node {
    pub(crate) fn holder(&self, grant: &Arc<leasehold_core::outcome::Grant>) -> Holder {
        let expires_in_ms = self.hub().grant_expires_in_ms(grant.lease, grant.token);
        let renewed_at_ms = self.hub().renewed_at_ms(grant.lease);
        let lease_metadata = self.table().lease_metadata(grant.lease);
        Holder { grant: grant.clone(), expires_in_ms, renewed_at_ms, lease_metadata }
    }

    /// Adds the leader's deadlines to a refusal, and counts it in the metrics if a limit such as a
    /// queue's length caused it.
    pub(crate) fn explain(&self, refusal: Refusal) -> Failure {
        match refusal {
            Refusal::Held(Blockers { holders, holders_total, queue_length }) => Failure::Held {
                holders: holders.iter().map(|grant| self.holder(grant)).collect(),
                holders_total,
                queue_length,
            },
            Refusal::Full { bound, .. } => {
                self.inner.metrics.count_refusal(bound_name(bound));
                Failure::Refused(refusal)
            }
            Refusal::GrantsPaused { pause_ms } => {
                let pause_ms = self.hub().pause_left_ms().unwrap_or(pause_ms);
                Failure::Refused(Refusal::GrantsPaused { pause_ms })
            }
            other => Failure::Refused(other),
        }
    }

    /// The failure for a command whose outcome was not the expected one. `what` names the command
    /// in the message of an internal error.
    pub(crate) fn explain_outcome(&self, what: &str, outcome: Outcome) -> Failure {
        match outcome {
            Outcome::Refused(refusal) => self.explain(refusal),
            other => Failure::Internal(format!("unexpected result for {what}: {other:?}")),
        }
    }

    pub(crate) fn expect_done(
        &self,
        what: &str,
        entry: Committed,
    ) -> Result<AtRevision<()>, Failure> {
        match entry.outcome {
            Outcome::Done { .. } => Ok(AtRevision { value: (), revision: entry.revision }),
            other => Err(self.explain_outcome(what, other)),
        }
    }

    /// Explains why a grant is not live: it has ended, its record was trimmed, or it never was this
    /// caller's.
    ///
    /// The caller must know that the table is at least as new as the request, from a commit or from
    /// a quorum's confirmation that this node leads. Otherwise a grant that is not applied yet
    /// would be reported as gone.
    pub(crate) async fn explain_gone(&self, request: &GrantRef) -> Result<Failure, Failure> {
        // Read the table before the history. A grant that ends moves from the table to the history,
        // so the other order could miss it in both.
        let ended = {
            let table = self.table();
            request.token <= table.last_token() && table.grant(request.token).is_none()
        };
        let record = self.record(request.token).await?;
        Ok(match record {
            Some(record)
                if record.grant.resource == request.resource
                    && request.caller.is(&record.grant.owner) =>
            {
                Failure::Gone(Gone::Known(record))
            }
            None if ended => Failure::Gone(Gone::Forgotten),
            _ => self.explain_never_held(request),
        })
    }

    fn explain_never_held(&self, request: &GrantRef) -> Failure {
        let table = self.table();
        let grants: Vec<_> =
            table.holders(&request.resource).take(Blockers::SHOWN).cloned().collect();
        drop(table);
        Failure::Gone(Gone::Never {
            asked: Holding { resource: request.resource.clone(), token: request.token },
            holders: grants.iter().map(|grant| self.holder(grant)).collect(),
        })
    }

    pub(crate) fn lease_status(&self, view: LeaseView) -> LeaseStatus {
        // There is no deadline if the lease has just ended, or this node does not lead.
        let ends = self.hub().deadline(view.id);
        let left = ends.map_or(0, |at| runtime::ms(at.saturating_duration_since(runtime::now())));
        LeaseStatus {
            id: view.id,
            client_id: view.owner.client.to_string(),
            principal: view.owner.principal.clone(),
            ttl_ms: view.ttl_ms,
            opened_at_ms: view.opened_at_ms,
            single: view.single,
            address: view.address,
            renewed_at_ms: self.hub().renewed_at_ms(view.id),
            metadata: view.metadata,
            earliest_end_in_ms: left,
            // If the leader fails now, its successor restarts the lease after an election, with the
            // longest TTL that the lease has ever had.
            latest_end_in_ms: left.max(view.longest_ttl_ms)
                + runtime::ms(self.inner.replica.timing.election()),
            grants: view.grants,
            grants_total: view.grants_total,
            waiting_for: view.tickets.iter().map(|ticket| ticket.resource.clone()).collect(),
            waiting_total: view.tickets_total,
        }
    }

    /// Reads the history on a blocking thread.
    pub(crate) async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&History) -> Result<T, StorageFault> + Send + 'static,
    ) -> Result<T, Failure> {
        let history = self.inner.history.clone();
        let read = runtime::blocking(move || read(&history)).await;
        read.ok_or(Failure::ShuttingDown)?.map_err(|fault| Failure::Internal(fault.to_string()))
    }

    /// The record of an ended grant, from this node's history.
    pub async fn record(&self, token: Token) -> Result<Option<Arc<GrantRecord>>, Failure> {
        self.read_history(move |history| history.by_token(token)).await
    }
}

/// The value of the label `bound` in the metric of refusals.
fn bound_name(bound: Bound) -> &'static str {
    match bound {
        Bound::Queue => "queue",
        Bound::ClientTickets => "client_waiters",
        Bound::Tickets => "waiters",
        Bound::Grants => "grants",
        Bound::Leases => "leases",
        Bound::LeaseItems => "lease_grants",
        Bound::Metadata => "metadata",
        Bound::Tokens => "tokens",
        Bound::Domains => "domains",
        Bound::CatalogWrite | Bound::CatalogKeys | Bound::CatalogBytes => "catalog",
    }
}
