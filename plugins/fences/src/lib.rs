//! The PostgreSQL kit, the Redis library, and the test that a store refuses stale tokens.
//!
//! | file | holds |
//! | --- | --- |
//! | [`postgres`], [`redis`] | install, status, remove and test for each store |
//! | `races` | races between stale and current holders, for any store |
//! | `plan`, `tally`, `report`, `stop` | a test's input, execution, result and cancellation |
//! | `tls`, `error` | certificates and errors |
//!
//! Invariants: a test touches only its own resources and tables, and reports what it could not
//! remove. No error contains a password.
//!
//! Every fence, also the proxy, keeps these rules:
//!
//! 1. The highest token of a resource never falls. A row that is compacted away leaves a floor that is
//!    not lower.
//! 2. Comparison and write are one step: a transaction, a Redis function, or a pass that the proxy holds
//!    until the upstream has answered.
//! 3. A newer token is made durable, and then waits for the writes of older ones. So a holder that has
//!    sealed reads data that no older holder can change.

mod advice;
mod error;
mod isolation;
mod plan;
pub mod postgres;
mod races;
pub mod redis;
mod report;
mod stop;
mod tally;
mod tls;

pub use error::Error;
pub use plan::{Own, TestPlan};
pub use races::Race;
pub use report::{Finding, Report, Row, Severity, Verdict, Weight};
pub use stop::{Stop, Stopped};
pub use tally::OnRow;
