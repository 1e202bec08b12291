//! A stand-in for the next release. It announces one more command version and keeps proposing a
//! command of that version.
//!
//! It prints a line whenever the outcome of the proposal changes. With `AS_LEVEL_2` in its
//! environment it stands in for the release before the catalog instead.

use leasehold_core::Command;
use leasehold_node::{Failure, Node};
use leasehold_server::{args, serve};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

/// The first version that this release does not know.
const NEXT: u16 = Command::NEWEST + 1;

fn main() -> ExitCode {
    if let Some(code) = leasehold_server::policy::compile_if_asked() {
        return code;
    }
    let matches = args::command().get_matches();
    let code = match matches.subcommand() {
        Some(("serve", given)) if std::env::var_os("AS_LEVEL_2").is_some() => {
            serve::main_knowing(given, Command::SECOND, drop)
        }
        Some(("serve", given)) => serve::main_knowing(given, NEXT, |node| {
            tokio::spawn(propose(node));
        }),
        _ => ExitCode::from(args::exit::USAGE),
    };
    leasehold_cli::log::flush();
    code
}

async fn propose(node: Node) {
    let mut said = "";
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let says = match node.propose_version(NEXT).await {
            Ok(()) => "a newer command was applied",
            Err(Failure::AboveLevel { .. }) => "a newer command was held back",
            // It does not lead, or is stopping.
            Err(_) => continue,
        };
        if says != said {
            said = says;
            let _ = writeln!(std::io::stdout(), "{said}");
        }
    }
}
