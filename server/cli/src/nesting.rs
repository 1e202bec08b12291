//! Tells a command that runs inside the job of `leasehold exec` which locks that `exec` holds.
//!
//! If a job asked for the lock that its own `exec` holds, it would wait for itself. So `exec` lists
//! its locks in the environment variable [`VARIABLE`], and a nested `exec` or `acquire` fails at
//! once on such a request. It also names the outer locks in its own request, so that the service
//! can detect deadlocks that involve them.
//!
//! An environment can outlive its `exec`, and can reach a command that uses another service. So an
//! entry counts only if its `exec` still runs in this session and the service shows its grant.

use crate::escape::escape;
use crate::notice;
use crate::service::FAIL_FAST;
use leasehold_client::{Client, Error};
use leasehold_wire::api::{Code, CycleStep, Grant, Holder, Mode, Problem};
use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The variable that holds a JSON list of [`Outer`]. Its name does not start with `LEASEHOLD_`,
/// because a job may be `leasehold serve`, which reads such variables as settings.
pub(crate) const VARIABLE: &str = "FENCING_HELD";
/// The most entries in the list. Even with the longest names, they fit into the 128 KiB that Linux
/// allows for one variable.
const DEPTH_MAX: usize = 64;
/// How long the service has to confirm a grant: enough for an election.
const LOOKUP: Duration = Duration::from_secs(3);

/// One lock of an enclosing `exec`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outer {
    resource: String,
    token: u64,
    pub(crate) client_id: String,
    mode: Mode,
    /// Distinguishes this grant from one with the same token and client id at another service.
    granted_at_ms: u64,
    /// The process id of the `exec` that holds the lock.
    pid: i32,
    /// The Unix session of that `exec`.
    session: i32,
}

impl Outer {
    /// Whether this process is still part of that `exec`'s job. A daemon that has left the session
    /// with `setsid` is not: the job ends without it, so it can safely wait for the job's lock.
    fn encloses_this_process(&self) -> bool {
        let runs = |pid| test_kill_process(pid) != Err(Errno::SRCH);
        self.session == session() && Pid::from_raw(self.pid.max(0)).is_some_and(runs)
    }

    fn is(&self, holder: &Holder<'_>) -> bool {
        (holder.token, &*holder.client_id, holder.granted_at.0)
            == (self.token, &*self.client_id, self.granted_at_ms)
    }

    fn deadlock(&self) -> Error {
        let detail = format!(
            "{} is held by the `leasehold exec` that runs this command ({}, token {}): \
             do not lock it again inside the job",
            escape(&self.resource),
            escape(&self.client_id),
            self.token,
        );
        let step = CycleStep::new(self.client_id.clone(), self.resource.clone());
        let mut problem = Problem::new(409, Code::WouldDeadlock, detail);
        problem.cycle = Some(vec![step]);
        problem.into()
    }
}

/// The value of [`VARIABLE`] for a job that runs under `grants`.
#[cfg_attr(
    any(not(target_os = "linux"), leasehold_portable),
    allow(dead_code, reason = "only `exec` starts jobs")
)]
pub(crate) fn for_job<'a>(
    grants: impl Iterator<Item = &'a Grant<'static>>,
) -> serde_json::Result<String> {
    let mut all = inherited();
    all.extend(grants.map(|grant| Outer {
        resource: grant.resource.to_string(),
        token: grant.token,
        client_id: grant.client_id.to_string(),
        mode: grant.mode,
        granted_at_ms: grant.granted_at.0,
        pid: getpid().as_raw_pid(),
        session: session(),
    }));
    serde_json::to_string(&all[all.len().saturating_sub(DEPTH_MAX)..])
}

/// Returns the locks that enclosing `exec` commands hold at this service, the outermost first.
///
/// Fails with `would_deadlock` if one of them conflicts with a request for `resources` in `mode`.
/// The service cannot detect that by itself if the two commands use different client ids.
pub(crate) async fn check(
    client: &Client,
    resources: &[String],
    mode: Mode,
) -> Result<Vec<Outer>, Error> {
    let client = client.with_budget(LOOKUP).failing_fast(FAIL_FAST);
    let mut held = Vec::new();
    for outer in inherited() {
        // Ignore a failed lookup. The acquire that follows retries for longer, and reports the
        // error.
        let Ok(lock) = client.lock(&outer.resource).await else { break };
        if !lock.holders.iter().any(|holder| outer.is(holder)) {
            continue;
        }
        if resources.contains(&outer.resource) && (outer.mode, mode) != (Mode::Shared, Mode::Shared)
        {
            return Err(outer.deadlock());
        }
        held.push(outer);
    }
    Ok(held)
}

/// The client id of the enclosing `exec` that holds this grant.
pub(crate) fn label_of(outers: &[Outer], resource: &str, token: u64) -> Option<String> {
    let outer = outers.iter().find(|outer| outer.resource == resource && outer.token == token)?;
    Some(outer.client_id.clone())
}

/// The resource and token of each outer lock of `client_id`. A request can name only the locks of
/// its own client as already held.
pub(crate) fn holding(outers: Vec<Outer>, client_id: &str) -> Vec<(String, u64)> {
    let own = outers.into_iter().filter(|outer| outer.client_id == client_id);
    own.map(|outer| (outer.resource, outer.token)).collect()
}

/// The entries of [`VARIABLE`] whose `exec` still encloses this process.
fn inherited() -> Vec<Outer> {
    let Some(text) = std::env::var_os(VARIABLE).filter(|text| !text.is_empty()) else {
        return Vec::new();
    };
    let all: Vec<Outer> = serde_json::from_slice(text.as_encoded_bytes()).unwrap_or_else(|_| {
        notice::warning(&format!(
            "{VARIABLE} is ignored: its value is not in the format that `leasehold exec` writes; \
             unset the variable"
        ));
        Vec::new()
    });
    all.into_iter().filter(Outer::encloses_this_process).take(DEPTH_MAX).collect()
}

/// The id of this process's session, or 0 if the session began outside this PID namespace. This
/// uses nix, because rustix's `Pid` cannot hold 0.
fn session() -> i32 {
    nix::unistd::getsid(None).map_or(0, nix::unistd::Pid::as_raw)
}
