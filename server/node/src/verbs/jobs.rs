//! Reads [jobs](leasehold_core::job), and decides whether the service has room for another.

use crate::answer::{AtRevision, Call, Failure, JobsFull};
use crate::config::NodeConfig;
use crate::memory;
use crate::node::Node;
use crate::runtime;
use leasehold_core::command::Acquire;
use leasehold_core::job::{JobFilter, JobState, JobView};
use leasehold_core::list::Slice;
use leasehold_core::{Command, LockTable, ResourceName, Scope};

/// The default of `jobs_max`, if the node's memory allows it.
const JOBS_MAX: u64 = 10_000;
/// The most memory that one job can take, with the longest names in all its runs.
const JOB_BYTES_MAX: u64 = 10 << 10;
/// A team's principal with fewer locks than this is not the reason why jobs fill their room, and is
/// not refused for it.
const FEW_LOCKS: u64 = 100;
/// A job whose last run has failed counts as troubled for this long.
const FAILED_FOR_MS: u64 = 24 * 3_600_000;

/// The bounds that the leader sets on jobs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobBounds {
    /// The most pinned jobs, and separately the most quiet ones.
    pub(crate) count_max: u64,
    /// Once all jobs take this much memory, only pinned ones are created.
    bytes_max: u64,
}

impl JobBounds {
    /// Jobs get half of the memory that is there for locks, so they never fill the node.
    pub(crate) fn of(config: &NodeConfig) -> Self {
        let limit = config.memory.as_ref().and_then(|meter| meter.limit());
        let bytes_max = memory::room_for_locks(limit.unwrap_or(u64::MAX), config.cache_bytes) / 2;
        let fitting = (bytes_max / (2 * JOB_BYTES_MAX)).clamp(100, JOBS_MAX);
        Self { count_max: config.jobs_max.unwrap_or(fitting), bytes_max }
    }
}

impl Node {
    /// Fails if the cluster cannot run jobs yet, or has no room for the job of this new acquire.
    pub(crate) fn check_job(
        &self,
        table: &LockTable,
        call: Call,
        request: &Acquire,
    ) -> Result<(), Failure> {
        check_jobs_supported(table)?;
        let JobBounds { count_max, bytes_max } = self.inner.leader.job_bounds;
        let full = if table.adds_pinned_job(request) {
            (table.used_in_all().jobs >= count_max).then_some(JobsFull::Pinned { max: count_max })
        } else {
            let counts = table.counts();
            // A running job blocks its lock as soon as it ends.
            let is_crowded = (counts.blocking_jobs + counts.running_jobs) as u64
                >= table.limits().grants_max.div_ceil(2)
                || memory::job_bytes(&counts) >= bytes_max;
            let has_few = call.team.is_some()
                && table.used_by_principal(&request.owner.principal).grants < FEW_LOCKS;
            // The number of pinned and of quiet jobs has a bound of its own.
            let job = table.job(&request.resource);
            let is_unbounded = job.is_none_or(|job| !job.is_pinned() && !job.is_quiet);
            (is_unbounded && is_crowded && !has_few).then_some(JobsFull::Blocking)
        };
        let Some(full) = full else { return Ok(()) };
        self.inner.metrics.count_refusal("jobs");
        Err(Failure::JobsFull(full))
    }

    /// A page of jobs, troubled ones first.
    pub async fn jobs(
        &self,
        filter: &JobFilter,
        limit: usize,
        stale: bool,
    ) -> Result<AtRevision<Slice<JobView, (JobState, ResourceName)>>, Failure> {
        self.confirm_read(stale).await?;
        let table = self.table();
        let value = table.jobs(filter, runtime::wall_clock_ms(), limit);
        Ok(AtRevision { value, revision: table.revision() })
    }

    /// The job with this name, if there is one.
    pub async fn job(
        &self,
        resource: &ResourceName,
        stale: bool,
    ) -> Result<AtRevision<Option<JobView>>, Failure> {
        self.confirm_read(stale).await?;
        let table = self.table();
        let job = table.job(resource).cloned();
        let value = job.map(|job| JobView { state: job.state(runtime::wall_clock_ms()), job });
        Ok(AtRevision { value, revision: table.revision() })
    }

    /// The first `limit` jobs of a scope that are overdue, or whose last ended run has failed or was
    /// lost within a day. It reads this node's own state.
    #[must_use]
    pub fn troubled_jobs(&self, scope: &Scope, limit: usize) -> Vec<JobView> {
        let now_ms = runtime::wall_clock_ms();
        self.table().troubled_jobs(scope, now_ms, now_ms.saturating_sub(FAILED_FOR_MS), limit)
    }

    /// Whether the lock's holder is a run of a job that has a period or an alert.
    #[must_use]
    pub fn is_in_pinned_run(&self, resource: &ResourceName) -> bool {
        self.table().job(resource).is_some_and(|job| job.is_pinned() && job.live_run().is_some())
    }

    /// How many jobs are in each state of [`JobState::ALL`], by this node's own state.
    #[must_use]
    pub fn job_counts(&self) -> [usize; JobState::ALL.len()] {
        self.table().job_counts(runtime::wall_clock_ms())
    }
}

pub(super) fn check_jobs_supported(table: &LockTable) -> Result<(), Failure> {
    match table.command_version() {
        Command::NINTH.. => Ok(()),
        command_version => Err(Failure::JobsUnsupported { command_version }),
    }
}
