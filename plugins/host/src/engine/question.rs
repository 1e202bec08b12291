//! Defines a [`Question`]: one evaluation of a request, with the policies' input and the context
//! that decides what their verdicts mean.
//!
//! The same request can be evaluated several times, for example when it arrives and again while it
//! waits. The [`Occasion`] says which evaluation this is. A *cap* is an upper limit that a policy
//! sets on a grant's TTL, and a *raise* is a renewal that asks for a longer TTL. A policy *sheds* a
//! request if it refuses it for now, with a time to retry.
//!
//! A *binding* applies a policy to some locks. It is either *enforced*, or in *shadow mode*, in
//! which its verdicts are only counted.

use super::last_verdicts::LastVerdicts;
use super::load_parts::LoadParts;
use super::quarantine::Caller;
use leasehold_wire::api::{
    PolicyFacts, PolicyInput, PolicyOperation, PolicyOutcome, PolicyRequest, Verdict,
};
use std::net::{IpAddr, Ipv6Addr};

/// The denial code for a request whose TTL is above the cap and cannot be shortened.
pub(super) const TTL_ABOVE_CAP: &str = "ttl_above_cap";

/// Why a request is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Occasion {
    /// An acquire or a renewal has just arrived.
    #[default]
    Arrival,
    /// The request is already in the lock's queue. It cannot be shed, and is not recorded again.
    Waiting,
    /// A waiter is evaluated again because an enforced binding has changed. It is treated like
    /// [`Self::Waiting`].
    Review,
    /// The lock has become available to a waiter, and is kept free for it until the verdict is
    /// known. It is treated like [`Self::Waiting`].
    Turn,
    /// A renewal asks for a longer TTL. The enforced bindings evaluate it as if it were an acquire
    /// with that TTL.
    Raise,
    /// A renewal asks for a longer TTL, and the bindings in shadow mode evaluate the original
    /// acquire again. A grant does not store their caps, so this is how they find out whether they
    /// would have refused the renewal.
    LongerTtl,
}

impl Occasion {
    pub(super) fn is_waiter(self) -> bool {
        matches!(self, Self::Waiting | Self::Review | Self::Turn)
    }

    /// Whether this is a further evaluation of a request that is already queued or granted. Such an
    /// evaluation is not recorded for back-tests, which try another policy on past requests.
    /// [`Self::LongerTtl`] does not count as one, so it is recorded.
    pub(super) fn is_later(self) -> bool {
        !matches!(self, Self::Arrival | Self::LongerTtl)
    }
}

/// One evaluation of a request by the bindings that match it.
#[derive(Debug, Clone, Default)]
pub struct Question {
    /// The request and the load (how busy the client, the lock and the node are), which every
    /// policy sees.
    pub input: PolicyInput,
    /// The further inputs for policies that implement version 0.2.0 of the interface.
    pub facts: PolicyFacts,
    /// Whether the lock's previous grant was looked up. If not, `facts.previous` is `None` even if
    /// there is such a grant.
    pub knows_previous: bool,
    /// The parts of the load that were gathered. The others are zero.
    pub gathered: LoadParts,
    /// Why the request is evaluated.
    pub occasion: Occasion,
    /// For [`Occasion::LongerTtl`], the input's `received_ms` is set back to the time of the grant.
    /// This is the difference to the real time, which records and lists show.
    pub backdated_ms: u64,
    /// The client's IP address. It identifies an anonymous caller that must be blocked because its
    /// requests keep making a policy fail.
    pub address: Option<IpAddr>,
    /// The TTL, if it cannot be shortened, as for an acquire on an existing lease or for a raise. A
    /// lower cap then denies the request.
    pub needs_ttl_ms: Option<u64>,
    /// The cap that a waiter or a holder was given earlier. It stays in force if a policy now sheds
    /// the request or fails, and the request passes anyway.
    pub earlier_cap_ms: Option<u64>,
    /// For each binding of [`super::Chain::groupings`], the numbers of held and of queued locks in
    /// the request's group.
    pub counts: Vec<(u32, u32)>,
    /// Collects the verdicts of all evaluations of this request, so that only the last is counted.
    /// With `None`, the verdicts are counted at once.
    pub attempt: Option<LastVerdicts>,
}

impl From<PolicyInput> for Question {
    fn from(input: PolicyInput) -> Self {
        Self { input, ..Self::default() }
    }
}

impl Question {
    /// Makes this question one of the evaluations whose verdicts `verdicts` collects.
    #[must_use]
    pub fn in_attempt(self, verdicts: &LastVerdicts) -> Self {
        Self { attempt: Some(verdicts.clone()), ..self }
    }

    /// A copy of this question in which the node has no load.
    pub(super) fn when_idle(&self) -> Self {
        let mut idle = self.clone();
        let load = &mut idle.input.load;
        load.node_inflight = 0;
        load.p50_us = 0;
        load.p99_us = 0;
        load.raft_lag = 0;
        idle
    }

    /// The occasion as the API names it.
    pub(super) fn occasion_word(&self) -> &'static str {
        match self.occasion {
            Occasion::Arrival if self.input.request.operation == PolicyOperation::Renew => {
                "renewal"
            }
            Occasion::Arrival => "arrival",
            Occasion::Waiting | Occasion::Review => "wait",
            Occasion::Turn => "turn",
            Occasion::Raise | Occasion::LongerTtl => "raise",
        }
    }

    /// Whether the client can usefully retry after a pause. That holds for an acquire, but a holder
    /// cannot postpone its renewal.
    pub(super) fn can_come_back(&self) -> bool {
        self.input.request.operation == PolicyOperation::Acquire && self.occasion != Occasion::Raise
    }

    /// Whether this is a raise that stays within the grant's cap, under unchanged bindings. Those
    /// bindings have then allowed the TTL in advance. A raise has an `earlier_cap_ms` only in that
    /// case.
    pub(super) fn is_within_earlier_cap(&self) -> bool {
        self.occasion == Occasion::Raise && self.earlier_cap_ms.is_some()
    }

    /// The identity against which a policy's failures are counted: the principal, or else the
    /// address.
    pub(super) fn caller(&self) -> Caller {
        let request = &self.input.request;
        let name = match self.address.map(|address| address.to_canonical()) {
            _ if !request.principal.is_empty() => format!("the principal {}", request.principal),
            Some(IpAddr::V4(address)) => format!("the address {address}"),
            // One host can use all addresses of its /64 network, and so could evade a block of one
            // address.
            Some(IpAddr::V6(address)) => {
                format!("the network {}/64", Ipv6Addr::from_bits(address.to_bits() >> 64 << 64))
            }
            None => "a caller without an address".to_owned(),
        };
        Caller { name, renewal: request.operation == PolicyOperation::Renew }
    }
}

/// The TTL, the wait and the priority that the request has after the outcome's adjustments.
pub(super) fn terms(outcome: &PolicyOutcome, request: &PolicyRequest) -> (u64, u64, u8) {
    (
        request.ttl_ms.min(outcome.ttl_ms.unwrap_or(u64::MAX)),
        request.wait_ms.min(outcome.wait_ms.unwrap_or(u64::MAX)),
        outcome.priority.unwrap_or(request.priority),
    )
}

/// Rewrites a policy's outcome into its real effect on the request, so that shadow mode and
/// back-tests count what enforcing would do.
///
/// If the cap is below `needs_ttl_ms`, the outcome becomes a denial. An adjustment that changes
/// nothing becomes `allow`, but keeps its cap, which still limits later renewals.
pub(super) fn settle(
    mut outcome: PolicyOutcome,
    request: &PolicyRequest,
    needs_ttl_ms: Option<u64>,
) -> PolicyOutcome {
    if matches!(outcome.verdict, Verdict::Deny | Verdict::Shed) {
        return outcome;
    }
    let cap_ms = outcome.ttl_ms.unwrap_or(request.ttl_ms);
    if let Some(needs_ms) = needs_ttl_ms.filter(|needs_ms| *needs_ms > cap_ms) {
        return PolicyOutcome {
            verdict: Verdict::Deny,
            code: Some(TTL_ABOVE_CAP.to_owned()),
            reason: Some(format!(
                "a lease or a renewal needs a TTL of {needs_ms} ms, which is above the \
                 policy's TTL limit"
            )),
            ttl_ms: Some(cap_ms),
            notes: outcome.notes,
            ..PolicyOutcome::default()
        };
    }
    if terms(&outcome, request) == (request.ttl_ms, request.wait_ms, request.priority) {
        outcome.verdict = Verdict::Allow;
    }
    outcome
}
