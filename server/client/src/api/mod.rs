//! The current types of the API, and the calls that take and return them.
//!
//! The types of [`crate::wire`] and [`crate::Error`] are as releases have published them, and gain
//! no fields. Those in here have all that the service sends. Put `.api()` before a call to get them:
//!
//! ```
//! use leasehold_client::Client;
//! use leasehold_client::api::Error;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = leasehold_client_fake::Service::start().await?;
//! # let client = Client::new(server.url())?;
//! match client.acquire("invoice/42").api().await {
//!     Ok(guard) => println!("my token is {}", guard.token()),
//!     Err(Error::Held(problem)) => {
//!         for holder in problem.holders.iter().flatten() {
//!             println!("held by {} of {:?}", holder.client_id, holder.principal);
//!         }
//!     }
//!     Err(other) => return Err(other.into()),
//! }
//! let lock = client.api().lock("invoice/42").await?;
//! println!("{} wait", lock.queue_length);
//! # Ok(())
//! # }
//! ```
//!
//! A call whose types have never grown exists only on [`crate::Client`]. `?` converts its error.

mod acquiring;
mod calls;

pub use crate::error::current::Error;
pub use acquiring::Acquiring;
pub use calls::Calls;
pub use leasehold_wire::api::*;
