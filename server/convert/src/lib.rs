//! Converts between the JSON shapes of the API and the types of the core and the node.
//!
//! The core and the wire types do not know each other, so the JSON stays stable when the rules change.
//!
//! | module | turns |
//! | --- | --- |
//! | [`from_wire`] | a request's shape into a command, and validates it |
//! | [`to_wire`] | a result of the node into its shape |
//! | [`problem`] | a failure of the node into its status, code and words |

mod error;
pub mod from_wire;
pub mod problem;
pub mod to_wire;

pub use error::ApiError;
