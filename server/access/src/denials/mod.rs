//! Counts and slows the requests that are denied, and notes those that only the transitional mode
//! lets in.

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

/// The values of the label `reason`.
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
/// The denials of a source in a minute that are logged and answered at once.
const FREE_DENIALS: u64 = 20;
/// Too slow for guessing, and too short to be taken for an outage.
const GUESS_PAUSE: Duration = Duration::from_secs(1);

impl Access {
    /// Counts a denial. Returns how long its answer must wait, so that guessing is slow.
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

    /// Refuses a request without TLS where that is required, and notes what only the transitional
    /// mode lets in.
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
            let problem = || Problem::new(403, Code::Forbidden, detail).with_reason("tls");
            return if plain { Err(Box::new(problem())) } else { Ok(()) };
        }
        if anonymous || plain {
            self.visitors.straggled(caller.address(), anonymous, plain, user_agent());
            self.straggled.with_label_values(&["credential"]).inc_by(anonymous.into());
            self.straggled.with_label_values(&["tls"]).inc_by(plain.into());
        }
        Ok(())
    }

    /// The denials and stragglers of all members, newest first.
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
