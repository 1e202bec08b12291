//! Stores and runs policies: WebAssembly programs that allow, deny or adjust requests for locks.
//!
//! Each uploaded file of a policy is a numbered *version*. A *binding* applies one version, with
//! settings, to the locks that match a pattern, and each change of a binding makes a new
//! *revision*. A binding is enforced, off, or in *shadow mode*, in which its verdicts are only
//! counted.
//!
//! | module | holds |
//! | --- | --- |
//! | `engine` | [`Policies`]: what one node has compiled, quarantined and recorded |
//! | `catalog` | [`Catalog`]: the replicated versions and bindings, and pure rules that change them |
//! | [`sandbox`] | one policy, compiled and called within its limits |
//! | `platform` | how the compiler's process is started and limited, on Linux and elsewhere |
//!
//! Invariants:
//!
//! - An acquire passes an enforced binding only if the policy allows it, or if the policy fails and
//!   the binding has `on_failure = open`. The grant then records `failed_open`. A policy that is
//!   still compiling has not failed, so it lets no acquire pass.
//! - A single caller cannot get a binding quarantined (not run for a while) for other callers.
//! - A binding in shadow mode never changes a response.
//! - A failing policy never blocks a renewal, unless the renewal asks for a longer TTL after the
//!   lock's bindings have changed.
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
pub use refusal::{Refusal, refused_settings};
