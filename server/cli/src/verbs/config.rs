//! `leasehold config`: the settings in force on the answering node.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use clap::{ArgMatches, Command};
use leasehold_wire::Config;

const AFTER: &str = "\
Example:
  leasehold config --server http://10.0.0.7:7070";

pub(crate) fn command() -> Command {
    Command::new("config").about("Show the settings in force on a node").after_help(AFTER)
}

pub(crate) async fn run(_given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Config<'static>>("/v1/config", &[]).await?, render)
}

fn render(config: &Config<'_>) -> Table {
    Table::of(&config.settings)
        .column("SETTING", |one| &one.name)
        .column("VALUE", |one| &one.value)
        .column("FROM", |one| &one.origin)
        .table()
}
