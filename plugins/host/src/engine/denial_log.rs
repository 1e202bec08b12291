//! Logs the requests that a policy has denied or failed on, with a rate limit so that a flood of
//! denials does not flood the log. The next line that is written says how many were left out. The
//! journal (the node's statistics) counts all of them.
//!
//! A *binding* applies a policy to some locks. Each binding has a rate limit of its own.

use leasehold_wire::api::{BindingRevision, RefusedRequest};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The window of the rate limits.
const PERIOD: Duration = Duration::from_secs(10);
/// The most lines for one binding in a period. It is below `LINES_MAX`, so that one binding's
/// denials leave room for those of the others.
const LINES_OF_BINDING_MAX: usize = 10;
/// The most lines for all bindings together in a period.
const LINES_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct DenialLog(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    began: Option<Instant>,
    lines: usize,
    lines_of_binding: HashMap<Arc<str>, usize>,
    /// The number of denials that were left out since the last line.
    not_logged: u64,
}

impl Period {
    /// Returns `None` if the denial must be left out. Otherwise returns how many denials were left
    /// out since the last line.
    fn admit(&mut self, binding: &Arc<str>, now: Instant) -> Option<u64> {
        if self.began.is_none_or(|began| now.saturating_duration_since(began) >= PERIOD) {
            *self = Self { began: Some(now), not_logged: self.not_logged, ..Self::default() };
        }
        let own = self.lines_of_binding.get(binding).copied().unwrap_or(0);
        if own >= LINES_OF_BINDING_MAX || self.lines >= LINES_MAX {
            self.not_logged += 1;
            return None;
        }
        self.lines += 1;
        self.lines_of_binding.insert(Arc::clone(binding), own + 1);
        Some(std::mem::take(&mut self.not_logged))
    }
}

impl DenialLog {
    /// Logs one denial or failure, if the rate limits allow. The caller must have removed from
    /// `denied` the fields that the operator does not want logged.
    pub(super) fn write(
        &self,
        binding: &Arc<str>,
        rule: &BindingRevision,
        denied: &RefusedRequest,
        now: Instant,
    ) {
        let Some(not_logged) = self.0.lock().admit(binding, now) else { return };
        let outcome = denied.outcome.as_ref();
        let did = if outcome.is_some() { "denied" } else { "failed on" };
        tracing::info!(
            binding = &**binding,
            revision = rule.revision,
            mode = rule.mode.as_str(),
            resource = denied.resource,
            client = denied.client_id,
            principal = denied.principal,
            code = outcome.and_then(|it| it.code.as_deref()),
            reason = outcome.and_then(|it| it.reason.as_deref()).or(denied.failure.as_deref()),
            not_logged = Some(not_logged).filter(|count| *count > 0),
            "a policy {did} a request"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_takes_few_lines_and_is_counted_in_the_next() {
        let mut period = Period::default();
        let now = Instant::now();
        let mut lines = |binding: &str, count| {
            (0..count).filter_map(|_| period.admit(&binding.into(), now)).collect::<Vec<_>>()
        };
        assert_eq!(lines("flood", 1_000).len(), LINES_OF_BINDING_MAX);
        assert_eq!(lines("nightly", 2), [990, 0]);
        let of_many: usize = (0..200).map(|number| lines(&number.to_string(), 1).len()).sum();
        assert_eq!(of_many, 88);
        assert_eq!(period.admit(&"flood".into(), now + PERIOD), Some(112));
    }
}
