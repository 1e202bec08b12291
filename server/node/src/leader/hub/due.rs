//! The leader's timers, other than lease expiry. Most of them clean up after a client that has
//! disconnected.
//!
//! A *ticket* is a waiter's place in a queue. After a disconnect, the client's ticket or
//! undelivered grant is kept for the *claim window*, in which a retry with the same request id can
//! take it over. `attachment` numbers these attempts, so that the timer of an earlier attempt
//! cannot end a ticket or grant that a later attempt has taken over.
//!
//! Some clients must also *claim* a grant: confirm its receipt by renewing their lease in time.

use foldhash::HashMap;
use leasehold_core::outcome::Grant;
use leasehold_core::{LeaseId, TicketId, Token};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// What the leader proposes when a timer fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    /// Remove a disconnected ticket whose claim window is over.
    Leave { ticket: TicketId, attachment: u32 },
    /// Record that a ticket's client has disconnected. The ticket keeps its place until
    /// `window_ends`, and is then removed unless the client has come back.
    Detach { ticket: TicketId, attachment: u32, window_ends: Instant },
    /// End a grant that its client never received or never claimed, so that the next waiter gets
    /// the lock. This has no effect if a repeat of the request has taken the grant over meanwhile.
    PassOn(PassOn),
    /// End a grant that an operator drains, which means that it cannot be renewed. `outages` is for
    /// how long in all the service had been unavailable when the timer was set, so that later
    /// outages can postpone the end.
    EndDrained { token: Token, outages: Duration },
    /// Take the next step in ending a lease that has too many grants and tickets for one command.
    Continue(LeaseId),
    /// End the time without new grants that followed a restore or a possible loss of log entries.
    EndGrantPause,
}

/// A grant that will be ended and passed to the next waiter, unless its client turns out to have
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PassOn {
    pub(crate) token: Token,
    /// The number of the attempt that got the grant. A repeat of the request raises the grant's
    /// number, which makes this pass-on void.
    pub(crate) attachment: u32,
    pub(crate) lease: LeaseId,
    /// Whether the lease exists only for this grant, and ends with it.
    pub(crate) single: bool,
    /// Whether the grant was sent to a client that asked for `claim_ms`. That client keeps the
    /// grant by renewing its lease before the timer fires.
    pub(crate) claim: bool,
}

impl PassOn {
    pub(crate) fn of(grant: &Grant, claim: bool) -> Self {
        let Grant { token, attachment, lease, single, .. } = *grant;
        Self { token, attachment, lease, single, claim }
    }
}

type Key = (Instant, u64);

/// The leader's timers, ordered by when they fire. Timers for the same instant fire in the order in
/// which they were added.
#[derive(Debug, Default)]
pub(crate) struct DueList {
    list: BTreeMap<Key, Due>,
    seq: u64,
    /// Pass-on timers by token, for cancellation.
    passing_on: HashMap<Token, Key>,
    /// For each lease, the grants that pass on unless that lease is renewed in time.
    claims: HashMap<LeaseId, Vec<Token>>,
}

impl DueList {
    /// Adds a timer that fires at `at`.
    ///
    /// A grant has at most one pass-on timer. A new one replaces the existing one, unless the
    /// existing one belongs to a later attempt of the request.
    pub(crate) fn add(&mut self, at: Instant, due: Due) {
        self.seq += 1;
        if let Due::PassOn(pass_on) = due {
            let listed = self.pass_on_of(pass_on.token);
            if listed.is_some_and(|(_, listed)| listed.attachment > pass_on.attachment) {
                return;
            }
            self.cancel_pass_on(pass_on.token);
            self.passing_on.insert(pass_on.token, (at, self.seq));
            if pass_on.claim {
                self.claims.entry(pass_on.lease).or_default().push(pass_on.token);
            }
        }
        self.list.insert((at, self.seq), due);
    }

    /// Cancels the timers of the grants that wait to be claimed by a renewal of `lease`. The
    /// renewal shows that the client has received them.
    pub(crate) fn claim(&mut self, lease: LeaseId) {
        for token in self.claims.remove(&lease).unwrap_or_default() {
            self.cancel_pass_on(token);
        }
    }

    /// The pass-on timer of a grant, and when it fires.
    pub(crate) fn pass_on_of(&self, token: Token) -> Option<(Instant, PassOn)> {
        let key = self.passing_on.get(&token)?;
        let Due::PassOn(pass_on) = self.list.get(key)? else { return None };
        Some((key.0, *pass_on))
    }

    /// Removes the pass-on timer of a grant. Returns that timer, and when it would have fired.
    pub(crate) fn cancel_pass_on(&mut self, token: Token) -> Option<(Instant, PassOn)> {
        let key = self.passing_on.remove(&token)?;
        let Due::PassOn(pass_on) = self.list.remove(&key)? else { return None };
        self.forget_claim(pass_on);
        Some((key.0, pass_on))
    }

    fn forget_claim(&mut self, pass_on: PassOn) {
        if let Some(tokens) = self.claims.get_mut(&pass_on.lease) {
            tokens.retain(|token| *token != pass_on.token);
            if tokens.is_empty() {
                self.claims.remove(&pass_on.lease);
            }
        }
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.list.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<Due> {
        let entry = self.list.first_entry().filter(|entry| entry.key().0 <= now)?;
        let due = entry.remove();
        if let Due::PassOn(pass_on) = due {
            self.passing_on.remove(&pass_on.token);
            self.forget_claim(pass_on);
        }
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Token = Token(33);
    const LEASE: LeaseId = LeaseId(7);

    fn pass_on(attachment: u32) -> Due {
        Due::PassOn(PassOn { token: TOKEN, attachment, lease: LEASE, single: true, claim: false })
    }

    fn claim(token: u64) -> Due {
        let (token, lease) = (Token(token), LEASE);
        Due::PassOn(PassOn { token, attachment: 1, lease, single: false, claim: true })
    }

    #[test]
    fn things_come_up_in_order_and_not_before_their_time() {
        let (mut list, now) = (DueList::default(), Instant::now());
        list.add(now + Duration::from_secs(2), Due::Continue(LeaseId(2)));
        list.add(now + Duration::from_secs(1), Due::Continue(LeaseId(1)));
        assert_eq!(list.pop(now), None);
        let later = now + Duration::from_secs(3);
        assert_eq!(list.pop(later), Some(Due::Continue(LeaseId(1))));
        assert_eq!(list.pop(later), Some(Due::Continue(LeaseId(2))));
        assert_eq!(list.pop(later), None);
    }

    #[test]
    fn a_grant_that_is_kept_does_not_pass_on() {
        let (mut list, now) = (DueList::default(), Instant::now());
        list.add(now, pass_on(1));
        assert_eq!(list.cancel_pass_on(TOKEN).map(|(at, _)| at), Some(now));
        assert_eq!(list.pop(now), None);
        assert_eq!(list.cancel_pass_on(TOKEN), None);
    }

    #[test]
    fn a_renewal_claims_what_waits_for_a_claim_and_nothing_else() {
        let (mut list, now) = (DueList::default(), Instant::now());
        list.add(now, pass_on(1));
        list.add(now, claim(40));
        list.add(now + Duration::from_secs(4), claim(41));
        assert_eq!(list.pop(now), Some(pass_on(1)));
        assert_eq!(list.pop(now), Some(claim(40)), "one claim has run out");
        list.add(now, claim(40));
        list.claim(LEASE);
        assert_eq!(list.pop(now + Duration::from_secs(9)), None, "the renewal claimed both");
        assert!(list.claims.is_empty() && list.passing_on.is_empty());
    }

    #[test]
    fn a_grant_passes_on_once_however_often_that_was_decided() {
        let (mut list, now) = (DueList::default(), Instant::now());
        list.add(now, pass_on(1));
        list.add(now, pass_on(2));
        list.add(now, pass_on(1));
        assert_eq!(list.pop(now), Some(pass_on(2)));
        assert_eq!(list.pop(now), None);
        assert!(list.passing_on.is_empty(), "nothing is left behind");
    }
}
