//! A job under `exec` with the default settings.

use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::time::Duration;

use leasehold_harness::leasehold_bin;
use leasehold_harness::process::{clean_command, finish, first_line, text};

/// It runs until its input is closed.
pub(crate) struct Job(Child);

impl Job {
    /// The default of `exec`. A job that runs for longer has renewed its lock.
    pub(crate) const TTL: Duration = Duration::from_secs(10);

    /// Returns when the job holds its lock.
    pub(crate) fn start(resource: &str, servers: &[SocketAddr]) -> Self {
        Self::start_with(resource, servers, &[])
    }

    /// Like `start`, with more flags of `exec`.
    pub(crate) fn start_with(resource: &str, servers: &[SocketAddr], flags: &[&str]) -> Self {
        let urls: Vec<_> = servers.iter().map(|addr| format!("http://{addr}")).collect();
        let mut exec = clean_command(leasehold_bin())
            .env("LEASEHOLD_SERVER", urls.join(","))
            .args(["exec", "--resource", resource])
            .args(flags)
            .args(["--", "sh", "-c", "echo holds >&2; cat"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary is there");
        assert_eq!(first_line(&mut exec), "holds\n");
        Self(exec)
    }

    /// Ends the job, and asserts that it has kept its lock.
    pub(crate) fn finish(mut self) {
        drop(self.0.stdin.take());
        let output = finish(self.0);
        assert!(output.status.success(), "a lock was lost without need: {}", text(&output.stderr));
    }
}
