//! Runs Wasm policies, and decides which of them evaluate a request.
//!
//! | module | holds |
//! | --- | --- |
//! | `engine` | [`Policies`]: what one node has compiled, quarantined and recorded |
//! | `catalog` | [`Catalog`]: the replicated versions and bindings, and pure rules that change them |
//! | [`sandbox`] | one policy, compiled and called within its limits |
//! | `platform` | the start and the limits of the compiler, on Linux and elsewhere |
//!
//! Invariants:
//!
//! - An acquire passes an enforced binding only by its verdict, or by the failure mode `open`,
//!   which the grant then names. A version that is still compiling has not failed.
//! - No single caller can stop a binding for others.
//! - A shadow binding changes no answer.
//! - A failure never blocks a renewal.
//! - The number of a version or of a revision is never used twice under one name.

mod catalog;
mod engine;
mod platform;
mod refusal;
pub mod sandbox;

pub use catalog::{Author, Catalog, Change, Rank, Writes};
pub use engine::{
    Chain, Inquiry, Judged, Lacks, LastVerdicts, LoadParts, Occasion, Offline, Options, Policies,
    Question, ReadsPrevious, Redaction, Ruling, Survey, Terms, Trial, VerdictCounter, add_states,
};
pub use refusal::Refusal;
