//! Validates the command line of `exec`, and derives from it the options that the rest of `exec`
//! uses. The flags themselves are declared in `crate::exec_args`. The *job* is the command that
//! `exec` runs under the locks.

use crate::args;
use crate::duration::Share;
use crate::exec_args::{Exec, ForwardTo};
use crate::failure::Failure;
use crate::service::Connection;
use clap::ArgMatches;
use clap::parser::ValueSource;
use leasehold_wire::api::{Mode, RunRequest};
use std::ffi::OsString;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct ExecOptions {
    /// Whether `--credential-file` or `--credential-command` was given. The job then must not
    /// inherit the credential of the environment, which may have more rights.
    pub(crate) has_own_credential: bool,
    /// The resources in the order of the command line, duplicates included.
    pub(crate) named: Vec<String>,
    /// The distinct resources, in the order in which they are acquired. They are sorted, so that
    /// two jobs that need the same locks cannot deadlock.
    pub(crate) resources: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) permits: Option<u16>,
    pub(crate) ttl: Duration,
    /// The longest time to wait for all locks together.
    pub(crate) wait: Duration,
    pub(crate) metadata: Vec<(String, String)>,
    /// The part of the TTL that is reserved for stopping the job before the lock expires.
    margin: Share,
    pub(crate) forward_to: ForwardTo,
    pub(crate) stop_leftovers: bool,
    /// The run to ask for, if the first of `named` is a scheduled job.
    pub(crate) run: Option<RunRequest<'static>>,
    pub(crate) hold_target: Option<Duration>,
    pub(crate) client_id: Option<String>,
    pub(crate) conflict_exit_code: Option<u8>,
    pub(crate) command: Vec<OsString>,
}

impl ExecOptions {
    pub(crate) fn from(given: &ArgMatches) -> Result<Self, Failure> {
        let flags: Exec = args::parsed(given)?;
        let ttl = flags.ttl;
        if ttl < Duration::from_millis(100) {
            return Err(Failure::Usage(
                "--ttl must be at least 100ms, to leave time to stop the job".to_owned(),
            ));
        }
        let named = flags.resource;
        let permits = flags.sharing.permits;
        let resources = match (named.len(), permits) {
            (1, _) => named.clone(),
            (_, None) => leasehold_client::lock_order(named.clone())?,
            (count, Some(_)) => {
                return Err(Failure::Usage(format!(
                    "--permits takes one --resource, but {count} were given"
                )));
            }
        };
        let connection: Connection = args::parsed(given)?;
        let mode = flags.sharing.mode()?;
        let has_default_wait = given.value_source("wait") == Some(ValueSource::DefaultValue);
        let run = flags.scheduling.run(&[
            ("--wait", !has_default_wait && !flags.wait.is_zero()),
            ("--permits", permits.is_some()),
            ("--mode shared", mode == Mode::Shared),
        ])?;
        Ok(Self {
            has_own_credential: connection.credential_file.is_some()
                || connection.credential_command.is_some(),
            margin: flags.lease_margin,
            forward_to: flags.forward_to,
            stop_leftovers: flags.stop_leftovers,
            hold_target: flags.hold_target,
            named,
            resources,
            mode,
            permits,
            ttl,
            wait: if run.is_some() { Duration::ZERO } else { flags.wait },
            run,
            metadata: flags.metadata.pairs,
            client_id: flags.client_id.filter(|it| !it.trim().is_empty()),
            conflict_exit_code: flags.conflict_exit_code,
            command: flags.job.command,
        })
    }

    /// Whether the metadata marks this `exec` as a candidate in a leader election.
    pub(crate) fn is_standby(&self) -> bool {
        self.metadata.iter().any(|(name, value)| name == "leasehold.election" && value == "true")
    }

    /// The names of the locks, separated by commas, for a message.
    pub(crate) fn names(&self) -> String {
        self.resources.join(", ")
    }

    /// How long stopping the job may take. `ttl` is the TTL that the service has granted.
    pub(crate) fn margin(&self, ttl: Duration) -> Duration {
        self.margin.of(ttl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ExecOptions {
        pub(crate) fn with_flags(flags: &str) -> Self {
            let [exec, ..] = crate::exec_args::commands();
            let line = format!("exec -r job {flags} -- true");
            let given =
                exec.try_get_matches_from(line.split_whitespace()).expect("the flags are valid");
            Self::from(&given).expect("the options are valid")
        }
    }

    fn wait_with(flags: &str) -> Duration {
        ExecOptions::with_flags(flags).wait
    }

    #[test]
    fn a_scheduled_job_tries_once() {
        assert_eq!(wait_with(""), Duration::from_secs(60));
        assert_eq!(wait_with("--hold-at-least 0s"), Duration::from_secs(60));
        for flags in ["--hold-at-least 1m", "--once-per day", "--until-success", "--alert-after 1h"]
        {
            assert_eq!(wait_with(flags), Duration::ZERO);
            assert_eq!(wait_with(&format!("{flags} --wait 0s")), Duration::ZERO);
        }
    }
}
