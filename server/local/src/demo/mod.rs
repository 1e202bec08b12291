//! `leasehold demo`: starts three nodes, and shows with a fictional company what the service is
//! for.
//!
//! The company's workers make payments into a *ledger*, a small database behind a *fence*, which
//! refuses a write from a worker whose lock has since gone to another. The demo plays a scripted
//! *story* of several *scenes* and narrates it on standard output. The nodes are ordinary `serve`
//! processes, and the demo is their client.
//!
//! | file | does |
//! | --- | --- |
//! | `story`, `encore` | play the scenes in order, and repeat some after the story |
//! | `pause`, `policies`, `brownout`, `failover` | the scenes |
//! | `jobs` | the company's other locks, its semaphore and its election |
//! | `schedule` | its scheduled jobs, and the scenes in which one fails and recovers |
//! | `workers`, `ledger` | the payments, and the storage behind the fence |
//! | `narrator` | prints events and links |
//! | `cluster`, `port` | the nodes and their addresses |
//! | `stop` | notices when the demo has to end |
//! | [`cleanup`] | removes the nodes and their directory, even after SIGKILL |

mod brownout;
pub mod cleanup;
mod cluster;
mod encore;
mod failover;
mod jobs;
mod ledger;
mod narrator;
mod pause;
mod policies;
mod port;
mod schedule;
mod stop;
mod story;
mod workers;

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _, Parser};
use leasehold_process::{exit, log};
use leasehold_util::error_chain;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

/// The name of the command.
pub const NAME: &str = "demo";

const AFTER_HELP: &str = "\
Starts three nodes in a temporary directory, with the jobs, policies and fenced ledger of a small
company. A worker pauses and its late write is refused, a policy denies a request, a slow ledger is
protected, the leader is killed, and a scheduled job fails and recovers. The jobs then go on until
you press Ctrl-C, which removes everything. LEASEHOLD_ variables are ignored.

Example:
  leasehold demo --listen 127.0.0.1:8080

Exit codes: 0 clean shutdown, 64 usage error, 70 the demo could not start or a step failed.";

/// The timeout of each step. It is generous, so that a slow machine only makes the story longer.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which the demo polls for a condition, such as a node becoming ready.
const POLL_EVERY: Duration = Duration::from_millis(100);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Demonstrate fencing, policies, load shedding and failover
#[derive(Debug, Parser)]
#[command(name = NAME, after_help = AFTER_HELP)]
struct DemoArgs {
    /// Loopback address of the dashboard and the API; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7070")]
    #[arg(value_parser = loopback_address)]
    listen: SocketAddr,
}

/// The arguments of `leasehold demo`.
pub fn command() -> Command {
    DemoArgs::command()
}

/// Runs the demo until it is stopped.
pub fn main(given: &ArgMatches) -> ExitCode {
    let DemoArgs { listen } = DemoArgs::from_arg_matches(given).expect("the flag has a default");
    match run(listen) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log::STDERR.line(format_args!("leasehold: {}", error_chain(&*error)));
            ExitCode::from(exit::FAILED)
        }
    }
}

fn run(listen: SocketAddr) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(play_until_stopped(listen))
}

async fn play_until_stopped(listen: SocketAddr) -> Result<(), Failure> {
    // Install the signal handlers first, so that an early Ctrl-C cannot skip the clean-up.
    let stopped = stop::listen()?;
    let mut cluster = cluster::Cluster::start(listen)?;
    tokio::select! {
        biased;
        () = stopped => Ok(()),
        outcome = story::play(&mut cluster) => outcome,
    }
}

fn loopback_address(text: &str) -> Result<SocketAddr, &'static str> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        Ok(_) => Err("the demo asks for no credentials, so it listens only on loopback: \
                      write an address like 127.0.0.1:7070"),
        Err(_) => Err(
            "the value is not an IP address with a port: write an address like 127.0.0.1:7070 or \
             [::1]:7070",
        ),
    }
}
