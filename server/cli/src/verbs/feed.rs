//! `leasehold feed`: prints the ended grants and audit records as JSON lines, oldest first.

use crate::failure::Failure;
use crate::output;
use crate::service::Service;
use leasehold_wire::api::Page;
use serde_json::value::RawValue;

const AFTER: &str = "\
It prints up to the present, and exits. Each line has a `cursor` and a `kind`:
  grant  a grant has ended
  audit  an operator has acted
  gap    records between `from` and `to` may have been deleted or lost
  mark   no further record will come for the time up to `to`

To resume, on any node, give the cursor of the last line that you have stored.
The manual has loaders that also survive a crash or a full disk.

Example:
  leasehold feed > feed.jsonl
  last=$(tail -n 1 feed.jsonl | jq -er .cursor) && leasehold feed --after \"$last\" >> feed.jsonl";

/// Print the ended grants and audit records as JSON lines, oldest first
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Start after the line with this cursor [default: with the oldest record]
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let mut cursor = given.after.clone().unwrap_or_default();
    loop {
        let query = [("cursor", cursor.as_str()), ("limit", "1000")];
        let page: Page<'static, Box<RawValue>> = service.get_parsed("/v1/feed", &query).await?;
        output::part(&String::from_iter(page.items.iter().flat_map(|item| [item.get(), "\n"])))?;
        let Some(next) = page.next_cursor else { return Ok(()) };
        cursor = next.into_owned();
    }
}
