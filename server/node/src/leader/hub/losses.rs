//! The lost and draining grants that the response to a renewal reports.
//!
//! A grant is lost if it was ended while its lease lives on, for example by an operator. The
//! response that reports this may never arrive, so every renewal repeats the report for one TTL.
//! Then the loss can be forgotten: a client that received none of those responses has not renewed
//! for a whole TTL, and no longer relies on any grant of the lease.

use foldhash::HashMap;
use leasehold_core::outcome::Grant;
use leasehold_core::{LeaseId, ResourceName, Token};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// When each lost grant was first reported, by lease.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    reported: HashMap<LeaseId, BTreeMap<Token, Instant>>,
}

impl Losses {
    /// Records that a response now reports `tokens` as lost. Returns those that were first reported
    /// more than `ttl` ago, which need not be reported any more.
    pub(crate) fn report(
        &mut self,
        lease: LeaseId,
        tokens: &[Token],
        ttl: Duration,
        now: Instant,
    ) -> Vec<Token> {
        if tokens.is_empty() {
            self.reported.remove(&lease);
            return Vec::new();
        }
        let reported = self.reported.entry(lease).or_default();
        reported.retain(|token, _| tokens.contains(token));
        for token in tokens {
            reported.entry(*token).or_insert(now);
        }
        let old = reported.iter().filter(|(_, first)| now.saturating_duration_since(**first) > ttl);
        old.map(|(token, _)| *token).collect()
    }

    pub(crate) fn forget(&mut self, lease: LeaseId) {
        self.reported.remove(&lease);
    }
}

/// A grant that an operator drains: renewals no longer extend it, although its lease may live on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Draining {
    pub(crate) resource: ResourceName,
    pub(crate) token: Token,
    /// Until when the holder was told that it may rely on the grant.
    pub(crate) promised: Instant,
    /// When the service may end the grant.
    pub(crate) ends: Instant,
}

/// Draining grants, by lease.
#[derive(Debug, Default)]
pub(crate) struct Drains {
    all: BTreeMap<(LeaseId, Token), Draining>,
}

impl Drains {
    pub(crate) fn add(&mut self, grant: &Grant, promised: Instant, ends: Instant) {
        let (resource, token) = (grant.resource.clone(), grant.token);
        let draining = Draining { resource, token, promised, ends };
        self.all.insert((grant.lease, token), draining);
    }

    pub(crate) fn remove(&mut self, grant: &Grant) {
        self.all.remove(&(grant.lease, grant.token));
    }

    pub(crate) fn get(&self, lease: LeaseId, token: Token) -> Option<&Draining> {
        self.all.get(&(lease, token))
    }

    pub(crate) fn of(&self, lease: LeaseId) -> Vec<Draining> {
        let all = (lease, Token(0))..=(lease, Token(u64::MAX));
        self.all.range(all).map(|(_, draining)| draining.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: LeaseId = LeaseId(7);
    const TTL: Duration = Duration::from_secs(3);

    #[test]
    fn a_loss_is_named_for_longer_than_any_belief_lasts() {
        let mut losses = Losses::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(losses.report(LEASE, &[Token(1)], TTL, at(0)), []);
        assert_eq!(losses.report(LEASE, &[Token(1)], TTL, at(1)), [], "an answer may be lost");
        assert_eq!(losses.report(LEASE, &[Token(1), Token(2)], TTL, at(3)), []);
        assert_eq!(losses.report(LEASE, &[Token(1), Token(2)], TTL, at(4)), [Token(1)]);
        // It is reported until the log forgets it.
        assert_eq!(losses.report(LEASE, &[Token(1), Token(2)], TTL, at(5)), [Token(1)]);
        assert_eq!(losses.report(LEASE, &[Token(2)], TTL, at(7)), [Token(2)]);
        assert_eq!(losses.report(LEASE, &[], TTL, at(8)), []);
        assert!(losses.reported.is_empty(), "nothing is left of it");
    }
}
