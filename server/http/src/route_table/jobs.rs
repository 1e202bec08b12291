//! Declares the routes that list and forget scheduled jobs.

use super::parameters::{consistency, cursor, limit, prefix, reason, resource, words};
use crate::app::Row;
use crate::handlers::jobs;
use crate::router::{Class, Mark, Route};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};

pub(super) fn rows() -> Vec<Row> {
    vec![
        Route::new("GET /v1/jobs", "jobs", Permission::Read, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about(
                "List jobs",
                "Lists the scheduled jobs with their last runs: overdue jobs first, then failed, \
                 running and other jobs, each by name. A job whose state changes meanwhile may be \
                 missed or repeated. The first grant of an acquire with `job` creates a job.",
            )
            .with([
                resource("The name of the only job to list."),
                prefix("A prefix that the job's name must start with."),
                words("state", "The state to filter by.", api::JobState::WORDS),
                limit(),
                cursor(),
                consistency(),
            ])
            .gives::<api::Page<'_, api::Job<'_>>>()
            .to(jobs::list),
        Route::new("DELETE /v1/jobs", "forget-job", Permission::Operate, Class::Release)
            .scoped()
            .about(
                "Forget a job",
                "Forgets a job with its runs and its alert, so that any period can run again. It \
                 is refused during a run. The action is audited.",
            )
            .with([
                resource("The name of the job.").required(),
                reason("The reason, for the audit log."),
            ])
            .gives::<api::JobForgotten<'_>>()
            .fails([(404, Code::NotFound), (409, Code::Held), (409, Code::Conflict)])
            .to(jobs::forget),
    ]
}
