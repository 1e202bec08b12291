//! `leasehold release`: releases a lock.

use crate::failure::Failure;
use crate::service::Service;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use leasehold_wire::api::{Release, WorkOutcome};

const AFTER: &str = "\
Releasing a lock twice is not an error. Only the first release records an outcome.

Examples:
  leasehold release payments/invoice/42 34
  leasehold release payments/invoice/42 34 --outcome failed --exit-code 3";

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
    /// How the work under the lock has ended, for the lock's history
    #[arg(long, value_name = "OUTCOME", value_parser = outcome_parser())]
    outcome: Option<WorkOutcome>,
    /// The exit code of the work (0 to 255); needs --outcome
    #[arg(long, value_name = "CODE", requires = "outcome")]
    exit_code: Option<u8>,
}

fn outcome_parser() -> impl TypedValueParser<Value = WorkOutcome> {
    PossibleValuesParser::new(WorkOutcome::WORDS).try_map(|word| word.parse::<WorkOutcome>())
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let mut body = Release::new(given.resource.as_str(), given.token);
    body.client_id = given.client_id.as_deref().map(Into::into);
    body.outcome = given.outcome;
    body.exit_code = given.exit_code.map(u64::from);
    // We cannot tell whether the grant is a job's, so use the form that every node accepts.
    let released = service.client.send_release(body, false).await?;
    service.output.show(&released.value, |released| {
        if released.released { "released" } else { "already released" }
    })
}
