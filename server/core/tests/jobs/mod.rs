//! What the rule for jobs promises to machines that share a job.

mod clocks;
mod interleavings;
mod kept;

use crate::line;
use leasehold_core::{Command, Header, Limits, LockTable, Outcome};

/// In January 2027. The table records a clock that goes back only if its date is plausible.
const START_MS: u64 = 1_800_000_000_000;
const DAY_MS: u64 = 86_400_000;

fn command(text: &str) -> Command {
    line::parse(text, 1, &Limits::default())
}

fn new_table() -> LockTable {
    let mut table = LockTable::default();
    apply(&mut table, START_MS, "level 9");
    table
}

fn apply(table: &mut LockTable, at_ms: u64, text: &str) -> Outcome {
    table.apply(Header { term: 1, at_ms }, &[command(text)]).outcomes.remove(0)
}
