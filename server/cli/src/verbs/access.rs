//! `leasehold access`: lists the requests that access control has denied, and the *stragglers*, the
//! clients that still connect without a credential or without TLS.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::Access;

const AFTER: &str = "\
The report covers the last hour. A straggler is a client that still connects without a credential
or without TLS. If none has been seen since you last updated a client, you can change
`--auth transitional` to `--auth required`.

Example:
  leasehold access --output json | jq -e '.stragglers == [] and .missing_nodes == []'";

/// Show denied requests and clients without a credential or TLS
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Access>("/v1/access", &[]).await?, render)
}

fn render(Access { denials, stragglers, missing_nodes }: &Access) -> String {
    let denials = Table::of(denials)
        .column("DENIED", |one| one.at)
        .column("NODE", |one| one.node)
        .column("SOURCE", |one| &one.source)
        .column("COUNT", |one| one.count)
        .column("FIRST CAUSE", |one| &one.detail)
        .table();
    let stragglers = Table::of(stragglers)
        .column("STRAGGLER", |one| &one.source)
        .column("NODE", |one| one.node)
        .column("LAST", |one| one.at)
        .column("ANONYMOUS", |one| one.anonymous)
        .column("PLAIN", |one| one.plain)
        .column("USER AGENT", |one| &one.user_agent)
        .table();
    let parts = [
        stragglers.text_or("No client connected without a credential or without TLS."),
        denials.text_or("No denials."),
    ];
    let missing = missing_nodes.iter().map(|id| format!("Node {id} did not report."));
    parts.into_iter().chain(missing).collect::<Vec<_>>().join("\n\n")
}
