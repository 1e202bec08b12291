//! The problems that only jobs have.

use crate::to_wire;
use leasehold_core::ResourceName;
use leasehold_core::job::Run;
use leasehold_node::JobsFull;
use leasehold_wire::api::{Code, Problem};

/// It has the fields of any `held`, so that a program that knows no jobs skips its work.
pub(super) fn already_ran(resource: &ResourceName, run: &Run) -> Problem<'static> {
    let run = to_wire::job::run(run);
    let mut problem = super::held(&[], 0, 0).with_reason(Problem::ALREADY_RAN);
    problem.detail = format!("the job `{resource}` has already run: {}", run.beginning()).into();
    problem.run = Some(Box::new(run));
    problem
}

/// It is no 503, because a client would retry that like an outage, and then report an outage.
pub(super) fn not_yet_supported(command_version: u16) -> Problem<'static> {
    let detail = format!(
        "the cluster cannot run jobs yet, because it is at command version {command_version}: \
         upgrade every node, and wait until `leasehold cluster status` shows command version 9"
    );
    Problem::new(409, Code::Conflict, detail).with_field("job").with_reason("command_version")
}

pub(super) fn full(full: JobsFull) -> Problem<'static> {
    let problem = match full {
        JobsFull::Pinned { max } => {
            let detail = format!(
                "the service has reached jobs_max ({max}), the limit on jobs with a period or an \
                 alert: retire some with `leasehold jobs forget`"
            );
            Problem::new(429, Code::Shed, detail).with_max(max)
        }
        JobsFull::Blocking => {
            let detail = "jobs whose at-least time is not over take half of the service's room \
                          for locks, so it takes no job with a new name";
            Problem::new(429, Code::Shed, detail).with_retry_after_ms(super::ROOM_MS)
        }
    };
    problem.with_reason("jobs")
}
