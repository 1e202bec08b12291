//! The code behind `leasehold fence`: installs, inspects, removes and tests a fence in PostgreSQL
//! or Redis.
//!
//! A *fence* is a check in the storage (the *store*) that remembers the highest fencing token of
//! each resource, and refuses writes with lower tokens. In PostgreSQL it is a set of SQL functions
//! and tables, the *kit*. In Redis it is a *library* of Lua functions. A new lock holder *seals*
//! before it reads, which means that it records its token without writing data.
//!
//! | file | holds |
//! | --- | --- |
//! | [`postgres`], [`redis`] | install, status, remove and test for each store |
//! | `races` | races between stale and current holders, for any store |
//! | `plan`, `isolation` | the options of a test |
//! | `tally`, `stop` | running and cancelling a test's races |
//! | `advice`, `report` | the diagnosis and the result of a test |
//! | `tls`, `error` | certificates and errors |
//!
//! Invariants: a test touches only its own resources and tables, or those that the user names, and
//! reports what it could not remove. No error contains a password.
//!
//! Every fence, including the HTTP fence proxy, keeps these rules:
//!
//! 1. The highest token of a resource never falls. A fence that drops a resource's entry to save
//!    space goes on refusing the tokens below that entry's.
//! 2. The comparison and the write are one atomic step: a transaction, or a Redis function. The
//!    proxy instead keeps newer tokens waiting until the storage has answered the write.
//! 3. A newer token is made durable, and then waits for the writes of older tokens. So a holder
//!    that has sealed reads data that no older holder can change.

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
