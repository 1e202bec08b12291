//! What the command line of `exec` asks for.

use super::command_of;
use super::request::LockRequest;
use crate::args;
use crate::duration::Share;
use crate::failure::Failure;
use clap::ArgMatches;
use leasehold_wire::Mode;
use std::ffi::OsString;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct ExecOptions {
    /// A flag overrides the credential of the environment, which may have more rights.
    pub(crate) has_own_credential: bool,
    pub(crate) request: LockRequest,
    margin: Option<Share>,
    pub(crate) hold_at_least: Duration,
    pub(crate) client_id: Option<String>,
    pub(crate) conflict_exit_code: Option<u8>,
    pub(crate) command: Vec<OsString>,
}

impl ExecOptions {
    pub(crate) fn from(given: &ArgMatches) -> Result<Self, Failure> {
        let span = |name| args::value::<Duration>(given, name);
        let ttl = span("ttl");
        if ttl < Duration::from_millis(100) {
            return Err(Failure::Usage(
                "--ttl: nothing can be stopped in less than 100ms".to_owned(),
            ));
        }
        Ok(Self {
            has_own_credential: given.contains_id("credential-file")
                || given.contains_id("credential-command"),
            margin: given.get_one("lease-margin").copied(),
            hold_at_least: span("hold-at-least"),
            request: LockRequest {
                resource: args::value::<String>(given, "resource"),
                mode: args::value::<Mode>(given, "mode"),
                ttl: leasehold_client::renewal::Linger::ttl(ttl, span("hold-at-least")),
                wait: span("wait"),
                request_id: leasehold_client::new_request_id()?,
                metadata: args::pairs(given).cloned().collect(),
                holding: Vec::new(),
            },
            client_id: given.get_one::<String>("client-id").cloned(),
            conflict_exit_code: given.get_one("conflict-exit-code").copied(),
            command: command_of(given),
        })
    }

    /// How long stopping the job may take, under the TTL that was granted.
    pub(crate) fn margin(&self, ttl: Duration) -> Duration {
        self.margin.map_or(ttl / 5, |share| share.of(ttl))
    }
}
