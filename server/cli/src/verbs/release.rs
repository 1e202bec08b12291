//! `leasehold release`: releases a lock.

use crate::failure::Failure;
use crate::service::Service;
use leasehold_wire::api::{Release, Released};

const AFTER: &str = "\
Releasing a lock twice is not an error.

Example:
  leasehold release payments/invoice/42 34";

/// Release a lock
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// The name of the lock
    resource: String,
    /// The fencing token of the grant
    token: u64,
    /// Fail unless the holder has this client ID
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let mut body = Release::new(given.resource.as_str(), given.token);
    body.client_id = given.client_id.as_deref().map(Into::into);
    let released = service.post::<Released>("/v1/release-lock", &body).await?;
    service.show(
        &released,
        |released| {
            if released.released { "released" } else { "already released" }
        },
    )
}
