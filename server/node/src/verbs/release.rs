//! The three ways in which a client gives something up: it releases a grant, cancels a wait, or
//! withdraws a request whose outcome it may not know.
//!
//! Each is one command in the Raft log. They have the class `Release`, which goes ahead of acquires
//! and does not count against the limit of admission control, so that locks are still freed in an
//! overload.

use crate::answer::{AtRevision, Call, Failure, Gone, Released};
use crate::leader::hub::cell::Committed;
use crate::leader::propose::Class;
use crate::node::Node;
use crate::stale::StaleUse;
use leasehold_core::command::{EndedHow, GrantRef, Report, Withdraw};
use leasehold_core::outcome::{Outcome, Refusal, RequestState};
use leasehold_core::{Command, Owner, RequestId};

impl Node {
    /// Releases a lock; a second release of the same grant returns [`Released::Before`]. Fails with
    /// [`Failure::Gone`] if the grant ended another way or was never the caller's.
    pub async fn release(
        &self,
        call: Call,
        request: GrantRef,
        report: Report,
    ) -> Result<AtRevision<Released>, Failure> {
        self.inner.replica.check_leading()?;
        let command = self.release_command(request.clone(), report);
        let entry = self.batcher().commit(Class::Release, command, call.deadline).await?;
        let revision = entry.revision;
        let value = self.finish_release(&request, entry).await?;
        Ok(AtRevision { value, revision })
    }

    /// Drops the report if the cluster cannot store it yet, because no release may fail for that.
    pub(crate) fn release_command(&self, grant: GrantRef, report: Report) -> Command {
        if report == Report::default() || self.table().command_version() < Command::NINTH {
            return Command::Release(grant);
        }
        Command::Finish(grant, report)
    }

    /// Interprets the outcome of a release. If the grant was not live, the history tells whether
    /// the caller had already released it, which counts as a success.
    pub(crate) async fn finish_release(
        &self,
        request: &GrantRef,
        entry: Committed,
    ) -> Result<Released, Failure> {
        match entry.outcome {
            Outcome::Released => Ok(Released::Now),
            Outcome::Refused(Refusal::NotLive) => match Box::pin(self.explain_gone(request)).await?
            {
                Failure::Gone(Gone::Known(record)) if record.how == EndedHow::Released => {
                    Ok(Released::Before)
                }
                failure => {
                    self.note_lost_grant(StaleUse::Release, &failure);
                    Err(failure)
                }
            },
            other => Err(self.explain_outcome("a release", other)),
        }
    }

    /// Ends whatever the acquire with a given request id has obtained, a place in the queue or a
    /// grant. Returns the state that the request had.
    pub async fn withdraw(
        &self,
        call: Call,
        order: Withdraw,
    ) -> Result<AtRevision<RequestState>, Failure> {
        self.inner.replica.check_leading()?;
        let command = Command::Withdraw(Box::new(order));
        let entry = self.batcher().commit(Class::Release, command, call.deadline).await?;
        match entry.outcome {
            Outcome::Withdrawn(value) => Ok(AtRevision { value, revision: entry.revision }),
            other => Err(self.explain_outcome("a withdrawal", other)),
        }
    }

    /// Removes a request from its queue. Returns false if it was not waiting.
    pub async fn cancel_wait(
        &self,
        call: Call,
        owner: Owner,
        request_id: RequestId,
    ) -> Result<AtRevision<bool>, Failure> {
        self.inner.replica.check_leading()?;
        let entry = self
            .batcher()
            .commit(Class::Release, Command::CancelWait { owner, request_id }, call.deadline)
            .await?;
        let value = matches!(entry.outcome, Outcome::Done { .. });
        Ok(AtRevision { value, revision: entry.revision })
    }
}
