//! Runs Wasm policies, and decides which of them judge a request.
//!
//! | module | holds |
//! | --- | --- |
//! | `engine` | [`Policies`]: what one node has compiled, quarantined and recorded |
//! | `catalog` | [`Catalog`]: the replicated versions and bindings, and pure rules that change them |
//! | `pattern` | which resources a binding covers |
//! | [`sandbox`] | one policy, compiled and called within its limits |
//!
//! Invariants:
//!
//! - An acquire passes an enforced binding only by its verdict, or by the failure mode `open`,
//!   which the grant then names. A version that is still compiling has not failed.
//! - A shadow binding changes no answer.
//! - A failure never blocks a renewal.
//! - The number of a version or of a revision is never used twice under one name.

mod catalog;
mod engine;
mod pattern;
mod refusal;
pub mod sandbox;

pub use catalog::{Author, Catalog, Change, Writes};
pub use engine::{Chain, Lacks, Options, Policies, Redaction, Ruling, Terms, add_states};
pub use refusal::Refusal;
