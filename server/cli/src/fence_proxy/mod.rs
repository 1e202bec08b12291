//! `leasehold fence-proxy`: a reverse proxy that refuses stale writes to HTTP storage.
//!
//! The proxy itself is in the crate `leasehold_fence_proxy`. This module reads its settings, starts
//! it, stops it at a signal, and turns the outcome into a message and an exit code. The *upstream*
//! is the storage behind the proxy, and the *home* is the proxy's data directory, which keeps the
//! highest token of each resource.

mod args;
mod sources;

use crate::args::parsed;
use crate::failure::Failure;
use crate::init::stop_signal;
use crate::service::{self, ATTEMPT_MAX, Service};
use crate::{complain, descriptors, exit, log, settings};
use args::ProxyArgs;
pub(crate) use args::command;
use clap::ArgMatches;
use leasehold_fence_proxy::{Home, Proxy, StartError, Stopped};
use std::path::Path;
use std::process::ExitCode;

/// The name of the command.
pub const NAME: &str = "fence-proxy";

/// Serves until a signal arrives. `start_log` sets up logging, and its argument says whether the
/// log format is JSON.
pub fn main(given: &ArgMatches, start_log: fn(bool)) -> ExitCode {
    crate::init::reload_on_hangup(leasehold_util::reload::reload_all);
    crate::init::stop_with_terminal();
    let (given, unknown_variables) = match sources::complete(given, &settings::environment()) {
        Ok(completed) => completed,
        Err(failure) => return crate::fail(&failure, given),
    };
    start_log(json_log(&given));
    crate::init::reap_orphans();
    // Warn before the settings are checked, because a misspelt variable may be why one is missing.
    for variable in unknown_variables {
        tracing::warn!(
            variable,
            "this environment variable is not a known setting and is ignored; `leasehold \
             fence-proxy --help` lists the settings"
        );
    }
    let Err(failure) = run(&given) else { return ExitCode::SUCCESS };
    let code = crate::fail(&failure, &given);
    if matches!(failure, Failure::Local(_)) { ExitCode::from(exit::FAILED) } else { code }
}

fn json_log(given: &ArgMatches) -> bool {
    parsed::<ProxyArgs>(given).is_ok_and(|flags| flags.log_format == "json")
}

fn run(given: &ArgMatches) -> Result<(), Failure> {
    let flags: ProxyArgs = parsed(given)?;
    let settings = args::settings(given)?;
    for warning in args::without_effect(&flags, given, &settings) {
        tracing::warn!("{warning}");
    }
    let dir = flags.data_dir;
    crate::data_dir::check(&dir).map_err(|why| Failure::Usage(format!("--data-dir {why}")))?;
    // Validate the settings and the client's flags first, so that a mistake in them leaves nothing
    // in the directory. The real client is built later, because its id comes from that directory.
    Proxy::check(&settings).map_err(not_started)?;
    Service::new(given, None, ATTEMPT_MAX)?;
    leasehold_process::owner::keep_new_files_private(&dir);
    let home = Home::open(&dir, &service::own_label());
    let home = home.map_err(not_started)?;
    let client = Service::new(given, Some(home.client_id().to_owned()), ATTEMPT_MAX)?.client;
    prometheus::register(Box::new(log::DROPPED.clone()))
        .map_err(|error| Failure::Local(error.to_string()))?;
    // Each client connection needs two file descriptors: its own, and one for the upstream.
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Local(error.to_string()))?;
    runtime.block_on(async {
        let upstream = settings.upstream.to_string();
        let proxy = Proxy::start(settings, home, client).await.map_err(not_started)?;
        let stop = stop_signal();
        say(&proxy, &upstream, &dir);
        stop.await;
        stopped(proxy.stop().await)
    })
}

fn not_started(error: StartError) -> Failure {
    match error {
        StartError::Held { detail } => Failure::Held(detail),
        StartError::Service(error) => (*error).into(),
        StartError::Setting(detail) => Failure::Usage(detail),
        error @ StartError::OtherUpstream { .. } => Failure::Usage(error.to_string()),
        other => Failure::Local(other.to_string()),
    }
}

/// Tells the user what the way of stopping means for the next start. Only a stop that cut off
/// writes is a failure.
fn stopped(how: Stopped) -> Result<(), Failure> {
    match how {
        Stopped::Clean => Ok(()),
        // The proxy was still waiting for the writes of its previous run. No write of this process
        // was cut off, so the stop succeeded.
        Stopped::Settling => {
            complain(
                "the proxy stopped while writes from the previous run may still be running at the \
                 upstream: the next start waits for them to finish",
            );
            Ok(())
        }
        Stopped::Unreported => {
            complain(
                "the proxy stopped with no writes in flight, but the service could not be \
                 notified of the clean stop: the next start waits as after an unclean stop",
            );
            Ok(())
        }
        Stopped::Unclean => Err(Failure::Unclean(
            "the proxy stopped while writes were in flight to the upstream: the next start waits \
             for them to finish"
                .to_owned(),
        )),
    }
}

/// Prints the start-up banner.
fn say(proxy: &Proxy, upstream: &str, dir: &Path) {
    let mut lines = vec![
        format!(
            "leasehold fence-proxy {} listening on http://{}",
            env!("CARGO_PKG_VERSION"),
            proxy.address()
        ),
        format!("forwards to {upstream}"),
        format!("holds the lock {}", crate::escape::escape(proxy.lock())),
    ];
    lines.extend(
        proxy.ops_address().map(|address| format!("health and metrics on http://{address}")),
    );
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    lines.push(format!("highest tokens in {}", dir.display()));
    log::STDOUT.line(lines.join("\n"));
}
