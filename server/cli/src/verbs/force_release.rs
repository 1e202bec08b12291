//! `leasehold force-release`: an operator ends a grant against its holder's will.

use crate::args;
use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use clap::{ArgMatches, Command};
use leasehold_wire::{ForceRelease, ForceReleased, ForceWhen};

const AFTER: &str = "\
By default the grant drains: it is not renewed any more and ends at its deadline, so that nobody is
let in while the holder may still be working. --now lets the next one in at once, and only fencing
keeps the old holder from writing. Both are recorded in the audit.

Example:
  leasehold force-release payments/invoice/42 34 --reason 'host 7 is gone, ticket 112'";

pub(crate) fn command() -> Command {
    Command::new("force-release")
        .about("End a lock against its holder's will")
        .after_help(AFTER)
        .arg(args::resource())
        .arg(
            args::token()
                .help("The token that you saw; if another one holds by now, nothing happens"),
        )
        .arg(args::reason().required(true))
        .arg(args::switch(
            "now",
            "Do not wait for the deadline, although the holder may still be at work",
        ))
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let body = ForceRelease {
        resource: args::text(given, "resource").unwrap_or_default().into(),
        token: args::value(given, "token"),
        reason: args::text(given, "reason").unwrap_or_default().into(),
        when: if given.get_flag("now") { ForceWhen::Now } else { ForceWhen::Drain },
    };
    let forced = service.post::<ForceReleased>("/v1/lock/force-release", &body).await?;
    service.show(&forced, render)
}

fn render(forced: &ForceReleased) -> String {
    match (forced.ended, forced.overlap) {
        (true, true) => "ended; its holder may still believe that it holds".to_owned(),
        (true, false) => "ended".to_owned(),
        (false, _) => {
            format!("draining: it ends in {} at the latest", human(forced.expires_in_ms))
        }
    }
}
