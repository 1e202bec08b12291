//! What the command line of `exec` asks for.

use super::command_of;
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
    /// The resources as they stand on the command line.
    pub(crate) named: Vec<String>,
    /// The distinct ones, in the order in which they are acquired.
    pub(crate) resources: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) permits: Option<u16>,
    pub(crate) ttl: Duration,
    /// For all locks together.
    pub(crate) wait: Duration,
    pub(crate) metadata: Vec<(String, String)>,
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
        let named = args::all(given, "resource");
        let permits = given.get_one::<u16>("permits").copied();
        let resources = match (named.len(), permits) {
            (1, _) => named.clone(),
            (_, None) => leasehold_client::lock_order(named.clone())?,
            (count, Some(_)) => {
                return Err(Failure::Usage(format!("--permits takes one --resource, not {count}")));
            }
        };
        Ok(Self {
            has_own_credential: given.contains_id("credential-file")
                || given.contains_id("credential-command"),
            margin: given.get_one("lease-margin").copied(),
            hold_at_least: span("hold-at-least"),
            named,
            resources,
            mode: args::mode_of(given).map_err(Failure::Usage)?,
            permits,
            ttl: leasehold_client::renewal::Linger::ttl(ttl, span("hold-at-least")),
            wait: span("wait"),
            metadata: args::pairs(given).cloned().collect(),
            client_id: given.get_one::<String>("client-id").cloned(),
            conflict_exit_code: given.get_one("conflict-exit-code").copied(),
            command: command_of(given),
        })
    }

    /// The locks, for a message.
    pub(crate) fn names(&self) -> String {
        self.resources.join(", ")
    }

    /// How long stopping the job may take, under the TTL that was granted.
    pub(crate) fn margin(&self, ttl: Duration) -> Duration {
        self.margin.map_or(ttl / 5, |share| share.of(ttl))
    }
}
