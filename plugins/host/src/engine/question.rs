//! A request as the engine needs it: what a policy sees, and what decides the effect of its answer.

use super::last_verdicts::LastVerdicts;
use super::load_parts::LoadParts;
use super::quarantine::Caller;
use leasehold_wire::api::{
    PolicyFacts, PolicyInput, PolicyOperation, PolicyOutcome, PolicyRequest, Verdict,
};
use std::net::{IpAddr, Ipv6Addr};

/// The `code` of a denial that follows from a cap.
pub(super) const TTL_ABOVE_CAP: &str = "ttl_above_cap";

/// Why a request is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Occasion {
    /// It has arrived.
    #[default]
    Arrival,
    /// It is in a queue already. So it is not shed, and not recorded again.
    Waiting,
    /// As [`Self::Waiting`], because a binding has changed.
    Review,
    /// As [`Self::Waiting`], while the lock is reserved for it.
    Turn,
    /// A holder asks for a longer TTL. That is put to the enforced bindings as an acquire with that TTL.
    Raise,
    /// A renewal asks for a longer TTL. The acquire is put to the shadow bindings again, which finds
    /// the cap that they would have set.
    LongerTtl,
}

impl Occasion {
    pub(super) fn is_waiter(self) -> bool {
        matches!(self, Self::Waiting | Self::Review | Self::Turn)
    }

    /// Whether the request has its ticket or its grant already, and the enforced bindings are asked again.
    pub(super) fn is_later(self) -> bool {
        !matches!(self, Self::Arrival | Self::LongerTtl)
    }
}

/// One request for a chain.
#[derive(Debug, Clone, Default)]
pub struct Question {
    /// What the policies see.
    pub input: PolicyInput,
    /// What policies of version 0.2.0 see too.
    pub facts: PolicyFacts,
    /// Whether the previous grant was looked up.
    pub knows_previous: bool,
    /// The parts of the load that were gathered. The others are zero.
    pub gathered: LoadParts,
    /// Why it is evaluated.
    pub occasion: Occasion,
    /// How far `received_ms` was set back, for [`Occasion::LongerTtl`].
    pub backdated_ms: u64,
    /// Where it came from. An anonymous caller is blocked by that.
    pub address: Option<IpAddr>,
    /// A TTL that cannot be shortened, as that of a lease. A lower cap refuses the request.
    pub needs_ttl_ms: Option<u64>,
    /// The cap that a waiter or a holder has already. It stands in for a policy that now sheds or fails.
    pub earlier_cap_ms: Option<u64>,
    /// The grants and waiters of its group, for each of [`super::Chain::groupings`].
    pub counts: Vec<(u32, u32)>,
    /// The attempt that it belongs to. Without one, its verdicts are counted at once.
    pub attempt: Option<LastVerdicts>,
}

impl From<PolicyInput> for Question {
    fn from(input: PolicyInput) -> Self {
        Self { input, ..Self::default() }
    }
}

impl Question {
    /// The same as one of the evaluations of this attempt.
    #[must_use]
    pub fn in_attempt(self, verdicts: &LastVerdicts) -> Self {
        Self { attempt: Some(verdicts.clone()), ..self }
    }

    /// The same on a node without any other work.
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

    /// Whether it asks for a lock that it could also take later. A holder cannot wait for its renewal.
    pub(super) fn can_come_back(&self) -> bool {
        self.input.request.operation == PolicyOperation::Acquire && self.occasion != Occasion::Raise
    }

    /// Whether it is a raise that the same bindings have allowed in advance, by their cap.
    pub(super) fn is_within_earlier_cap(&self) -> bool {
        self.occasion == Occasion::Raise && self.earlier_cap_ms.is_some()
    }

    pub(super) fn caller(&self) -> Caller {
        let request = &self.input.request;
        let name = match self.address.map(|address| address.to_canonical()) {
            _ if !request.principal.is_empty() => format!("the principal {}", request.principal),
            Some(IpAddr::V4(address)) => format!("the address {address}"),
            // One host can use all addresses of its network.
            Some(IpAddr::V6(address)) => {
                format!("the network {}/64", Ipv6Addr::from_bits(address.to_bits() >> 64 << 64))
            }
            None => "a caller without an address".to_owned(),
        };
        Caller { name, renewal: request.operation == PolicyOperation::Renew }
    }
}

/// The TTL, wait and priority that an outcome leaves a request with.
pub(super) fn terms(outcome: &PolicyOutcome, request: &PolicyRequest) -> (u64, u64, u8) {
    (
        request.ttl_ms.min(outcome.ttl_ms.unwrap_or(u64::MAX)),
        request.wait_ms.min(outcome.wait_ms.unwrap_or(u64::MAX)),
        outcome.priority.unwrap_or(request.priority),
    )
}

/// What an outcome means for the client, so that shadow mode counts what enforcing would do.
///
/// A cap that the request cannot meet denies it. An adjustment that changes nothing counts as `allow`;
/// its TTL still caps later renewals.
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
