//! Records a failed request, so that operators can see who was refused and why.
//!
//! A *denial* is a 401 or a 403 from access control. It is counted by source address, and is noted
//! in the journal, which is the node's record of the last week. Any other failure of a request for
//! locks or leases is counted in the statistics on refusals.

use crate::app::App;
use crate::request::asked::Asked;
use crate::trace_context::TraceId;
use leasehold_access::Identity;
use leasehold_wire::api::{Code, Problem};
use std::net::SocketAddr;
use std::time::Duration;

/// A request that has failed.
pub(crate) struct Refused<'a> {
    /// The resources and client ids that the request names. `None` unless it is a request for locks
    /// or leases.
    pub(crate) asked: Option<&'a Asked>,
    /// The caller, if it is known.
    pub(crate) sender: Option<&'a Identity>,
    pub(crate) source: Option<SocketAddr>,
    pub(crate) trace: TraceId,
}

/// Whether the problem is a 401 or a 403 from access control, and not from a policy.
pub(crate) fn is_denial(problem: &Problem<'_>) -> bool {
    matches!(problem.code, Code::Unauthenticated | Code::Forbidden)
}

impl Refused<'_> {
    /// Records the failure. Returns how long the response must be delayed, so that guessing
    /// credentials is slow.
    pub(crate) fn record(&self, app: &App, problem: &Problem<'_>) -> Option<Duration> {
        if is_denial(problem) {
            return self.record_denial(app, problem);
        }
        if let Some(asked) = self.asked
            && let Some(cause) = asked.refused_by(problem)
        {
            let scope = self.sender.map(|caller| &caller.scope);
            app.statistics.refused(asked.subjects(), &cause, scope);
        }
        None
    }

    fn record_denial(&self, app: &App, problem: &Problem<'_>) -> Option<Duration> {
        if let Some(asked) = self.asked {
            self.note_in_journal(app, asked, problem);
        }
        let address = self.source.map(|source| source.ip().to_canonical());
        let reason = problem.reason.as_deref().unwrap_or_default();
        app.access.denied(address, reason, &problem.detail, Some(&self.trace))
    }

    /// Notes a denial in the journal. If the caller has no known credential, neither the names in
    /// its request nor the problem's text are stored, because that text may quote the request.
    /// Otherwise anybody could write into the journal.
    fn note_in_journal(&self, app: &App, asked: &Asked, denial: &Problem<'_>) {
        if denial.reason.as_deref() == Some(Problem::TLS) {
            return app.statistics.kept_out(&[], denial, None);
        }
        let Some(caller) = self.sender.filter(|caller| caller.credential().is_some()) else {
            let told =
                Problem::new(denial.status, denial.code, "the caller has no known credential");
            return app.statistics.kept_out(&[], &told, None);
        };
        let told = Problem::new(denial.status, denial.code, caller.explain(denial));
        app.statistics.kept_out(asked.subjects(), &told, Some((&caller.principal, &caller.scope)));
    }
}
