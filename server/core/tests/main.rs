//! Tests of the lock table's rules.
//!
//! | file | proves |
//! | --- | --- |
//! | `scenarios` | one rule per text file: commands in, exact outcomes and events out |
//! | `model` | random histories agree with a naive table |
//! | `pages` | lists and standings agree with a full scan |
//! | `replay` | the same log gives the same state, also through a snapshot at any index |
//! | `restored` | a restored state holds nothing and issues no token twice |
//! | `jobs` | no period or tick runs twice, in any interleaving or under wrong clocks; which jobs are kept |
//! | `calendar` | a wrong wall clock does harm only while it is wrong |
//! | `catalog` | the catalog keeps its bounds, and its rows their order |
//! | `ids`, `scope` | how ids and scopes are written; a log shows no whole lease id |
//! | `cost` | the work of a command does not grow with the table |
//!
//! Most use the scenario language: `line` parses commands, `print` writes them and `show` writes
//! results. Any failure can thus be pasted as a scenario.

mod ahead;
mod calendar;
mod catalog;
mod cost;
mod draw;
mod ids;
mod jobs;
mod line;
mod model;
mod naive;
mod pages;
mod print;
mod replay;
mod restored;
mod scenarios;
mod scope;
mod show;

/// Whether to run the long form of a test.
fn full_tier() -> bool {
    leasehold_harness::by_tier(false, true)
}
