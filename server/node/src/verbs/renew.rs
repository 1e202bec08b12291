//! Renews leases. A renewal needs no disk write, because the deadlines are only in the leader's
//! memory (the *hub*). Only a change of the TTL goes through the Raft log.
//!
//! The leader notes the renewal, has a quorum confirm its leadership in a *round* of heartbeats,
//! and then checks the lease again. Without that round, a deposed leader could promise time that
//! its successor does not know of. A follower answers the round even while it is syncing its log,
//! so a slow disk does not delay renewals.
//!
//! A renewal that arrives before the deadline postpones the expiry until its round has ended. If
//! the expiry has been proposed already, it cannot be withdrawn, so the renewal waits for its
//! outcome.

use crate::answer::{Call, DrainingGrant, Failure, Renewed, Validity};
use crate::leader::hub::{CannotRenew, Renewing};
use crate::leader::propose::Class;
use crate::node::Node;
use crate::runtime;
use crate::stale::StaleUse;
use futures_util::future::{join, join_all};
use leasehold_core::command::{Caller, GrantRef};
use leasehold_core::outcome::{Grant, Outcome, Refusal};
use leasehold_core::{Command, LeaseId};
use std::sync::Arc;

/// The TTL that a renewal asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct NewTtl {
    /// The new TTL, in milliseconds.
    pub ms: u64,
    /// The version of the policy catalog under which the policies have allowed this TTL. With
    /// `None`, the TTL may not exceed the cap that the policies have set on the grant.
    pub approved_in: Option<u64>,
}

impl From<u64> for NewTtl {
    fn from(ms: u64) -> Self {
        Self { ms, approved_in: None }
    }
}

impl Node {
    /// Renews a grant's lease. With `ttl`, it also changes the TTL.
    ///
    /// [`Failure::Gone`] is returned only once the applied state shows that the grant is not live,
    /// and never merely because its deadline has passed.
    pub async fn renew(
        &self,
        call: Call,
        request: GrantRef,
        ttl: Option<NewTtl>,
    ) -> Result<Renewed, Failure> {
        self.inner.replica.check_leading()?;
        let renewed = match ttl {
            Some(ttl) => self.change_ttl(call, request, ttl).await,
            None => self.renew_grant(call, request).await,
        };
        renewed.inspect_err(|failure| self.note_lost_grant(StaleUse::Renewal, failure))
    }

    /// Changes the TTL through the log. That also renews the lease, from when the entry was handed
    /// to Raft. The lease cannot expire until the outcome is known.
    async fn change_ttl(
        &self,
        call: Call,
        request: GrantRef,
        ttl: NewTtl,
    ) -> Result<Renewed, Failure> {
        let _renewing = self.postpone_expiry(call, &request).await?;
        let command =
            Command::Renew { grant: request.clone(), ttl_ms: ttl.ms, approved_in: ttl.approved_in };
        let entry = self.batcher().commit(Class::Release, command, call.deadline).await?;
        match entry.outcome {
            Outcome::Renewed { lease, ttl_ms } => {
                let full = entry.handed + std::time::Duration::from_millis(ttl_ms);
                let deadline = self.hub().deadline(lease).unwrap_or(full);
                Ok(Renewed {
                    validity: Validity::new(call, full, deadline),
                    lost: Vec::new(),
                    draining: Vec::new(),
                    revision: entry.revision,
                })
            }
            Outcome::Refused(Refusal::NotLive) => Err(self.explain_gone(&request).await?),
            other => Err(self.explain_outcome("a renewal", other)),
        }
    }

    /// Keeps the grant's lease from expiring until the returned guard is dropped. Returns `None` if
    /// there is no such deadline, for example because the grant has ended. The outcome of the
    /// command then tells why.
    async fn postpone_expiry(
        &self,
        call: Call,
        request: &GrantRef,
    ) -> Result<Option<Renewing<'_>>, Failure> {
        let Some(lease) = self.live(request).map(|grant| grant.lease) else { return Ok(None) };
        match self.hub().start_renewal(lease, call.received) {
            Ok(renewing) => Ok(Some(renewing)),
            Err(CannotRenew::NotLeading) => Err(Failure::NoLeader),
            Err(CannotRenew::NotTimed | CannotRenew::Draining) => Ok(None),
            Err(CannotRenew::Expiring) => {
                self.wait_for_end(call, lease).await?;
                // If the lease survived, the command to expire it had no effect, and it has a
                // deadline again.
                Ok(self.hub().start_renewal(lease, call.received).ok())
            }
        }
    }

    async fn renew_grant(&self, call: Call, request: GrantRef) -> Result<Renewed, Failure> {
        let mut live = self.live(&request);
        if live.is_none() {
            // This node may have been deposed, or may not have applied the grant yet. Look again
            // after a quorum round.
            self.inner.leader.confirmer.confirm().await?;
            live = self.live(&request);
        }
        let Some(grant) = live else { return Err(self.explain_gone(&request).await?) };
        if !request.caller.is(&grant.owner) {
            return Err(Failure::Refused(Refusal::NotHolder));
        }
        // An operator has ordered that this grant ends at its current deadline.
        if grant.draining {
            return Err(Failure::Refused(Refusal::Draining));
        }
        match self.renew_lease(call, grant.lease).await {
            Err(Failure::Refused(Refusal::LeaseUnknown | Refusal::LeaseEnded { .. })) => {
                Err(self.explain_gone(&request).await?)
            }
            Ok(_) if self.live(&request).is_none() => Err(self.explain_gone(&request).await?),
            renewed => renewed,
        }
    }

    fn live(&self, request: &GrantRef) -> Option<Arc<Grant>> {
        let table = self.table();
        table.grant(request.token).filter(|grant| grant.resource == request.resource).cloned()
    }

    /// Renews several leases in one shared quorum round. Each has its own result.
    pub async fn keep_alive(
        &self,
        call: Call,
        caller: Caller,
        leases: Vec<LeaseId>,
    ) -> Result<Vec<Result<Renewed, Failure>>, Failure> {
        self.inner.replica.check_leading()?;
        let started: Vec<_> = {
            let table = self.table();
            let owns = |lease| table.lease(lease).is_ok_and(|(owner, _)| caller.is(owner));
            let start = |lease| self.hub().start_renewal(lease, call.received).ok();
            leases.iter().map(|&lease| owns(lease).then(|| start(lease)).flatten()).collect()
        };
        let round = async {
            match started.iter().any(Option::is_some) {
                true => self.inner.leader.confirmer.confirm().await,
                false => Err(Failure::NoLeader),
            }
        };
        // Only a lease whose renewal could not begin takes the slower path for a single lease,
        // which finds out why.
        let others = leases.iter().zip(&started).filter(|(_, renewing)| renewing.is_none());
        let others = others.map(|(lease, _)| self.keep_one_alive(call, &caller, *lease));
        let (confirmed, others) = join(round, join_all(others)).await;
        let mut others = others.into_iter();
        let result = |(lease, renewing)| match renewing {
            Some(renewing) => self.complete(call, lease, renewing, confirmed.clone()?),
            None => others.next().expect("each has a future"),
        };
        Ok(leases.into_iter().zip(started).map(result).collect())
    }

    /// The tokens of all grants on a lease, if this node has led for less than two of its TTLs.
    /// Otherwise `None`.
    ///
    /// The state may be an old copy that lacks a grant in which the client still believes. A
    /// keep-alive names only the lease, so its success would extend that belief. With this list in
    /// the response, the client notices the loss. Ending the lease instead would hit every healthy
    /// holder at each restart of a standalone node.
    #[must_use]
    pub fn tokens_after_election(&self, lease: LeaseId) -> Option<Vec<u64>> {
        /// A lost grant is valid for one TTL. A keep-alive that was sent before the grant's
        /// response arrived cannot reveal the loss, and adds a second TTL.
        const TTLS: u64 = 2;

        let led_ms = runtime::ms(self.hub().memory().ages.of_term());
        let (_, ttl_ms) = self.live_lease(lease)?;
        let tokens = || self.lease_grants(lease, usize::MAX).iter().map(|it| it.token.0).collect();
        (led_ms < TTLS * ttl_ms).then(tokens)
    }

    async fn keep_one_alive(
        &self,
        call: Call,
        caller: &Caller,
        lease: LeaseId,
    ) -> Result<Renewed, Failure> {
        let owned = self.table().lease(lease).ok().map(|(owner, _)| caller.is(owner));
        let renewed = match owned {
            Some(true) => self.renew_lease(call, lease).await,
            Some(false) => Err(Failure::Refused(Refusal::NotOwner)),
            None => self.confirmed_end(lease).await,
        };
        renewed.inspect_err(|it| self.note_lost_lease(StaleUse::Renewal, lease, caller, it))
    }

    /// Renews a lease from the leader's memory.
    ///
    /// The order matters: first the renewal is noted, then a quorum confirms the leadership, and
    /// then the lease is checked again. The top of this file says why.
    pub(crate) async fn renew_lease(&self, call: Call, lease: LeaseId) -> Result<Renewed, Failure> {
        let renewing = match self.hub().start_renewal(lease, call.received) {
            Ok(renewing) => renewing,
            Err(CannotRenew::NotLeading) => return Err(Failure::NoLeader),
            Err(CannotRenew::Draining) => return Err(Failure::Refused(Refusal::Draining)),
            Err(CannotRenew::NotTimed) => return self.confirmed_end(lease).await,
            Err(CannotRenew::Expiring) => return self.after_expiry(call, lease).await,
        };
        let term = self.inner.leader.confirmer.confirm().await?;
        self.complete(call, lease, renewing, term)
    }

    /// Extends the lease after a quorum has confirmed `term`. If that term is over or the lease has
    /// begun to end, it fails with `NoLeader`, which makes the client retry.
    fn complete(
        &self,
        call: Call,
        lease: LeaseId,
        renewing: Renewing<'_>,
        term: u64,
    ) -> Result<Renewed, Failure> {
        let table = self.table();
        table.lease(lease).map_err(Failure::Refused)?;
        let (lost, revision) = (table.lost_on(lease).to_vec(), table.revision());
        let renewal = renewing.complete(term, &lost).ok_or(Failure::NoLeader)?;
        drop(table);
        self.inner.metrics.renewals.inc();
        if !renewal.reported.is_empty() {
            // These lost grants have been reported to the client for a whole TTL, so the table can
            // forget them. If this proposal is lost, the next renewal only reports them again.
            let forget = Command::ConfirmEnded { lease, tokens: renewal.reported };
            self.batcher().propose(Class::Background, forget);
        }
        let draining = renewal.draining.into_iter().map(|grant| DrainingGrant {
            validity: Validity::new(call, grant.promised, grant.ends),
            resource: grant.resource,
            token: grant.token,
        });
        Ok(Renewed {
            validity: Validity::new(call, renewal.promised, renewal.deadline),
            lost,
            draining: draining.collect(),
            revision,
        })
    }

    /// Explains why the leader has no deadline for a lease, after a quorum round has shown that the
    /// table is current. If the lease turns out to be live, the client is told to retry.
    async fn confirmed_end(&self, lease: LeaseId) -> Result<Renewed, Failure> {
        self.inner.leader.confirmer.confirm().await?;
        match self.table().lease(lease) {
            Ok(_) => Err(Failure::NoLeader),
            Err(refusal) => Err(Failure::Refused(refusal)),
        }
    }

    /// Handles a renewal that arrived after the lease's expiry was proposed. It waits for the
    /// outcome of that expiry, and renews the lease if it has survived.
    async fn after_expiry(&self, call: Call, lease: LeaseId) -> Result<Renewed, Failure> {
        self.wait_for_end(call, lease).await?;
        let ended = self.table().lease(lease).err();
        match ended {
            // The expiry had no effect, so the lease has a deadline again.
            None => Box::pin(self.renew_lease(call, lease)).await,
            Some(refusal) => Err(Failure::Refused(refusal)),
        }
    }

    /// Waits for the outcome of a proposed end of the lease, by committing a command without effect
    /// behind it.
    async fn wait_for_end(&self, call: Call, lease: LeaseId) -> Result<(), Failure> {
        let command = Command::ConfirmEnded { lease, tokens: Vec::new() };
        self.batcher().commit(Class::Background, command, call.deadline).await.map(drop)
    }
}
