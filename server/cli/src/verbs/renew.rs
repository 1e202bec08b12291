//! `leasehold renew`: renews a lock.

use crate::args;
use crate::duration::{duration, human};
use crate::failure::Failure;
use crate::service::Service;
use leasehold_wire::api::Renewed;
use std::time::Duration;

const AFTER: &str = "\
Prints how long the lock is still valid, by the clock of this machine.

Example:
  leasehold renew payments/invoice/42 34";

/// Renew a lock that you hold
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// The name of the lock
    resource: String,
    /// The fencing token of the grant
    token: u64,
    /// Change the TTL of the lock
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Fail unless the holder has this client ID
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let mut body = leasehold_wire::api::Renew::new(given.resource.as_str(), given.token);
    body.client_id = given.client_id.as_deref().map(Into::into);
    body.ttl_ms = given.ttl.map(args::ms);
    let renewed = service.post::<Renewed<'static>>("/v1/renew-lock", &body).await?;
    service.show(&renewed, |it| {
        format!(
            "valid for {}{}",
            human(renewed.remaining_ms(it.valid_for_ms)),
            super::leases::losses(&it.ended_grants, &it.draining_grants)
        )
    })
}
