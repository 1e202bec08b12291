//! `leasehold config`: shows the effective settings of the node that answers, and where each comes
//! from.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::Config;

const AFTER: &str = "\
Example:
  leasehold config --server http://10.0.0.7:7070";

/// Show the effective settings of a node
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Config<'static>>("/v1/config", &[]).await?, render)
}

fn render(config: &Config<'_>) -> Table {
    Table::of(&config.settings)
        .column("SETTING", |one| &one.name)
        .column("VALUE", |one| &one.value)
        .column("FROM", |one| &one.origin)
        .table()
}
