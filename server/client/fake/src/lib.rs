//! Servers for the tests and the documentation examples of the Rust client.
//!
//! They write HTTP by hand, so that they can misbehave in ways that an HTTP library would prevent:
//! cut a response at any byte, stay silent, or answer late.
//!
//! - [`Fake`] answers each request as a test's closure says, and records all requests.
//! - [`Service`] behaves like a small node, with locks, leases and watches, but without waits or
//!   expiry.

mod fake;
mod service;

pub use fake::{Closed, Fake, Received, Reply};
pub use service::Service;
