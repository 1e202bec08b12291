//! The Leasehold API: JSON shapes and the closed set of error codes, as pure data.
//!
//! New code uses [`api`], which has the current type of each JSON shape. The other paths of this
//! crate name the types of the releases up to 0.4.0, and gain nothing. The server, the dashboard,
//! the commands and the OpenAPI document use only [`api`]; `tests/suites/house/frozen.rs` checks
//! that.
//!
//! # A released type never changes
//!
//! This holds on every path, also under [`api`], and in the Rust client and the policy SDK.
//!
//! - Each released path goes on naming the same type, with its traits and its functions.
//! - A released field or variant keeps its name and its type.
//! - An exhaustive type gains no field and no variant, and never becomes `#[non_exhaustive]`,
//!   because programs build and match it in full.
//! - A new public type is `#[non_exhaustive]`, or has a private field.
//!
//! `tests/suites/house/released.rs` checks the paths, the fields and the variants.
//!
//! # How the API gains a field
//!
//! Take the first way that fits:
//!
//! 1. **The struct is `#[non_exhaustive]`.** Add the field. The constructor keeps its parameters.
//! 2. **The struct is exhaustive, and lies inside one that is not.** Add the field to that outer
//!    struct, in JSON too. So a batch says more about [`api::Released`] in [`api::BatchResult`],
//!    and a binding more about [`api::BindingActivity`] in [`api::Binding`]. Beside a list, such
//!    as a grant's list of [`api::PolicyVerdict`], add a second list. Its items are of a new type,
//!    and name the item that they belong to.
//! 3. **The struct is exhaustive, and so is all around it,** up to the whole body. Declare a
//!    successor in [`api`]: a `#[non_exhaustive]` struct with a new name, the old fields and the
//!    new field. Give it the old name in the OpenAPI document with `#[schemars(rename = "…")]`, and
//!    let the server use it. Each struct around it needs a successor too. The old struct stays
//!    where it is, and so do the client's calls that use it; add a call for the successor.
//!
//! A batch's request is a list of [`api::batch::RawOperation`], which takes the first way. If
//! [`api::Renew`] or [`api::Release`] gets a successor, [`api::Operation`] gains a variant for it.
//!
//! A new field has a default, and a request leaves it out when it is not set, because an older node
//! does not send it and refuses to read it.
//!
//! An exhaustive enum, such as [`api::Code`] or [`api::Verdict`], gains no word, because released
//! clients could not read it. Send the nearest old word, and say the rest in a new field.

pub mod api;
mod frozen;

pub use frozen::*;
