//! The Leasehold API: JSON shapes and the closed set of error codes, as pure data.
//!
//! New code uses [`api`], which has one type for each JSON shape. All other paths of this crate
//! name the types as releases have published them, so that their programs go on compiling.
//!
//! # How a shape grows
//!
//! - A `#[non_exhaustive]` type of [`api`] simply gains the field.
//! - An exhaustive type was released as it is, and programs build and match it field by field.
//!   First copy it into the module `frozen`, together with each released type that contains it, and
//!   let the released paths name the copies. Then make the type in [`api`] `#[non_exhaustive]`, give
//!   it a constructor, and add the field. It keeps its plain name.
//! - A type that need not grow stays as it is, and has both paths.
//!
//! The server, the dashboard, the commands and the OpenAPI document use only [`api`]. The old forms
//! serve only the released calls of the Rust client. `tests/suites/house/frozen.rs` checks that.

pub mod api;
mod frozen;

pub use frozen::*;
