//! The Leasehold API: JSON shapes and the closed set of error codes, as pure data.
//!
//! There is one type for each JSON shape, and the server and the Rust client share it. The types
//! are defined in [`api`], and exported here too: [`Lock`] is [`api::Lock`].
//!
//! # How the API gains a field
//!
//! Add the field to its struct in [`api`]. If the struct is a request, also add it to the struct's
//! [`Shape::FIELDS`], from which the message about an invalid request is made.
//!
//! Give the field a default, and leave it out of a request when it is not set. During a rolling
//! upgrade, a node of the last release does not send the field, and refuses a request that has it.
//!
//! Any struct may gain a field, so programs build one with its constructor where it has one, and
//! match it with `..`. For the types of the common calls, `#[non_exhaustive]` enforces that.
//!
//! The error [`Code`] and a policy's [`Verdict`] have no catch-all variant, so a client of the last
//! release cannot read an answer with a new one. Send the nearest existing word, and say the rest
//! in a new field.

pub mod api;

pub use api::*;
