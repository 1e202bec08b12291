//! `leasehold force-release`: an operator takes a lock away from its holder.

use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use leasehold_wire::api::{ForceRelease, ForceReleased, ForceWhen};

const AFTER: &str = "\
By default the grant drains: it can no longer be renewed, and ends when its TTL runs out. No other
client gets the lock while the holder may still be working. With --now the next waiter gets it
immediately, and only fencing stops the old holder from writing. Both are recorded in the audit log.

Example:
  leasehold force-release payments/invoice/42 34 --reason 'host 7 is gone'";

/// Take a lock away from its holder
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// The name of the lock
    resource: String,
    /// The holder's fencing token; nothing happens if the lock has changed hands since
    token: u64,
    /// The reason to record in the audit log (1 to 512 bytes)
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Release the lock immediately, even though the holder may still be working
    #[arg(long)]
    now: bool,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let body = ForceRelease {
        resource: given.resource.as_str().into(),
        token: given.token,
        reason: given.reason.as_str().into(),
        when: if given.now { ForceWhen::Now } else { ForceWhen::Drain },
    };
    let forced = service.post::<ForceReleased>("/v1/lock/force-release", &body).await?;
    service.show(&forced, render)
}

fn render(forced: &ForceReleased) -> String {
    // `overlap` means that the next client may get the lock while the old holder still uses it.
    match (forced.ended, forced.overlap) {
        (true, true) => "ended; its holder may still believe that it holds the lock".to_owned(),
        (true, false) => "ended".to_owned(),
        (false, _) => {
            format!("draining: it ends in {} at the latest", human(forced.expires_in_ms))
        }
    }
}
