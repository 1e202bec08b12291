//! Converts between the JSON types of the HTTP API and the internal types of the server.
//!
//! The JSON types, called *wire types* or *shapes*, are in `leasehold_wire`. The internal types are
//! in `leasehold_core`, which has the lock rules, and in `leasehold_node`. Neither side depends on
//! the other, so the API stays stable when the internals change.
//!
//! | module | converts |
//! | --- | --- |
//! | [`from_wire`] | a request into a command, which includes validating it |
//! | [`to_wire`] | a result of the node into the body of a response |
//! | [`problem`] | a failure of the node into an HTTP status, an error code and a message |

mod error;
pub mod from_wire;
pub mod problem;
pub mod to_wire;

pub use error::ApiError;
