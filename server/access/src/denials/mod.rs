//! Counts and logs denied requests, and slows down clients that guess credentials.
//!
//! It also records *stragglers*: clients that still send requests without a credential or without
//! TLS, which only `--auth transitional` allows. `leasehold access` lists them, so that an operator
//! knows whom `--auth required` would lock out.

pub(crate) mod known;
pub(crate) mod visitors;

use crate::Access;
use crate::caller::{Caller, Denied};
use crate::tls::Channel;
use leasehold_node::Topic;
use leasehold_wire::api::{self, AuthMode, Code, Problem};
use std::cmp::Reverse;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

/// The values of the label `reason` of the metric for denials. Any other reason counts as `other`.
pub(crate) const REASONS: [&str; 11] = [
    "missing",
    "unknown",
    "expired",
    "jwt",
    "certificate",
    "session",
    "sso",
    "role",
    "scope",
    "other",
    "tls",
];
/// How many denials per minute and source address are logged. Further ones are not, so that a
/// client cannot flood the log, and those for a wrong secret or JWT are delayed by `GUESS_PAUSE`.
const FREE_DENIALS: u64 = 20;
/// The delay is long enough to make guessing slow, and too short for a client to take it for an
/// outage.
const GUESS_PAUSE: Duration = Duration::from_secs(1);

impl Access {
    /// Counts and logs a denial. Returns how long the response must be delayed, if the source
    /// address has been denied often and may be guessing credentials.
    pub fn denied(
        &self,
        source: Option<IpAddr>,
        reason: &str,
        detail: &str,
        trace: Option<&dyn Display>,
    ) -> Option<Duration> {
        let reason = REASONS.into_iter().find(|known| *known == reason).unwrap_or("other");
        self.denied.with_label_values(&[reason]).inc();
        let count = self.visitors.denied(source, reason, detail);
        if count <= FREE_DENIALS {
            let source = source.map(tracing::field::display);
            let trace = trace.map(tracing::field::display);
            tracing::info!(trace, source, reason, detail, count, "access denied");
        }
        (count > FREE_DENIALS && matches!(reason, "unknown" | "jwt")).then_some(GUESS_PAUSE)
    }

    /// Refuses a plaintext request if this node has a certificate. In the transitional mode it
    /// refuses nothing, and instead records the requests that lack TLS or a credential.
    pub fn check_channel<'a>(
        &self,
        channel: &Channel,
        caller: &Caller,
        user_agent: impl FnOnce() -> &'a str,
    ) -> Result<(), Denied> {
        let anonymous = caller.principal.is_anonymous();
        let plain = !channel.is_tls && self.settings.tls.is_some();
        if self.mode() != AuthMode::Transitional {
            let detail = "this port requires TLS: write https:// instead of http://";
            let problem = || Problem::new(403, Code::Forbidden, detail).with_reason(Problem::TLS);
            return if plain { Err(Box::new(problem())) } else { Ok(()) };
        }
        if anonymous || plain {
            self.visitors.straggled(caller.address(), anonymous, plain, user_agent());
            self.straggled.with_label_values(&["credential"]).inc_by(anonymous.into());
            self.straggled.with_label_values(&["tls"]).inc_by(plain.into());
        }
        Ok(())
    }

    /// Asks all members for their recent denials and stragglers, and returns them newest first.
    pub async fn visitors(&self) -> api::Access {
        let mut all = api::Access::default();
        for (node, report) in self.node.reports(Topic::Access, Vec::new()).await {
            match report.and_then(|bytes| serde_json::from_slice::<api::Access>(&bytes).ok()) {
                Some(report) => {
                    all.denials.extend(report.denials);
                    all.stragglers.extend(report.stragglers);
                }
                None => all.missing_nodes.push(node),
            }
        }
        all.denials.sort_by_key(|it| Reverse(it.at));
        all.stragglers.sort_by_key(|it| Reverse(it.at));
        all
    }
}
