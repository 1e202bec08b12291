//! Fencing for storage written in Rust: refuses a holder that has lost its lock.
//!
//! Storage keeps the highest token of each resource, T_max, and refuses a write with a lower one.
//! It asks a [`Fence`] for a [`Pass`] before each write and drops the pass afterwards.
//!
//! ```
//! use leasehold_client::fence::{Fence, MemoryFence, Refused, Usage};
//! use std::collections::HashMap;
//! use std::sync::Mutex;
//!
//! /// A store of texts whose writers hold locks of the same names.
//! struct Texts<F> {
//!     fence: F,
//!     texts: Mutex<HashMap<String, String>>,
//! }
//!
//! impl<F: Fence> Texts<F> {
//!     /// What a new holder does first: from here on nothing older is written, so what it reads
//!     /// stays what it read.
//!     async fn seal_and_read(&self, name: &str, token: u64) -> Result<Option<String>, Refused> {
//!         self.fence.seal(name, token).await?;
//!         Ok(self.texts.lock().unwrap().get(name).cloned())
//!     }
//!
//!     async fn write(&self, name: &str, token: u64, text: &str) -> Result<(), Refused> {
//!         let _pass = self.fence.admit(name, token, Usage::Many).await?;
//!         self.texts.lock().unwrap().insert(name.into(), text.into());
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Refused> {
//! let texts = Texts { fence: MemoryFence::new(), texts: Mutex::default() };
//! texts.write("a", 33, "first").await?;
//!
//! // The holder of 33 pauses, loses the lock, and wakes up when 34 has read.
//! assert_eq!(texts.seal_and_read("a", 34).await?.as_deref(), Some("first"));
//! let refused = texts.write("a", 33, "late").await.unwrap_err();
//! assert_eq!(
//!     refused.json(),
//!     r#"{"code":"stale_token","resource":"a","token":33,"highest_token":34}"#,
//! );
//! texts.write("a", 34, "second").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Seal before read
//!
//! T_max rises only when storage sees a token. If a new holder reads first, a late write of the old
//! holder can land after that read and be overwritten. So call [`Fence::seal`] before reading.
//!
//! # Which one
//!
//! | storage | fence |
//! | --- | --- |
//! | forgets when the process ends | [`MemoryFence`] |
//! | keeps, and writes take time (files, another server) | `RedbFence`, feature `redb` |
//! | is itself in a redb file | `fence::redb::guard`, feature `redb`: check and write in one transaction |
//!
//! Use one fence per storage. Two fences would each see only some of the tokens.
//!
//! # Waiting
//!
//! A newer token is recorded durably on arrival. From then on older tokens are refused, including
//! waiting ones. It then waits up to [`Options::wait_max`] for older passes to be dropped. Equal
//! tokens pass concurrently. A call that is dropped while waiting leaves only its token.
//!
//! Only exclusive grants fence. Do not seal or admit the token of a shared grant: the next reader's
//! token would make it stale.
//!
//! # Bounds
//!
//! T_max is kept for [`Options::resources_max`] resources. Beyond that, the lowest tokens are
//! folded into one floor, which is the T_max of every resource without a row. Tokens grow across
//! the cluster, so the folded ones are the oldest. A valid holder whose token is below the floor is
//! refused and must acquire again. [`Stats::folded`] counts the folded rows.
//!
//! | file | holds |
//! | --- | --- |
//! | `row` | the stored row and the pure rule |
//! | `lanes`, `engine` | passes, waiting, calls to the storage |
//! | [`MemoryFence`], `redb` | the storage of rows |
//! | [`Refused`], [`Options`], [`Stats`] | errors, limits, counters |

mod counts;
mod engine;
mod lanes;
mod memory;
mod options;
#[cfg(feature = "redb")]
pub mod redb;
mod refused;
mod row;

pub use lanes::Pass;
pub use memory::MemoryFence;
pub use options::{Options, Stats};
#[cfg(feature = "redb")]
pub use redb::RedbFence;
pub use refused::{Refused, StorageFault};

/// How often a token may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Usage {
    /// Any number of times, also concurrently.
    #[default]
    Many,
    /// Once. A call that is dropped just before it passes may also consume the use.
    Once,
}

impl From<Usage> for lanes::Aim {
    fn from(usage: Usage) -> Self {
        match usage {
            Usage::Many => Self::Many,
            Usage::Once => Self::Once,
        }
    }
}

/// Keeps stale writes from reaching storage.
///
/// Its calls need a tokio runtime with time. See the [module](self) for when to use which.
pub trait Fence: Send + Sync {
    /// Records a token before its holder reads, and waits for older writes to end. Returns the
    /// previous T_max, if any.
    ///
    /// # Errors
    /// [`Refused::Stale`] if a newer token was seen, also while this waits.
    fn seal(
        &self,
        resource: &str,
        token: u64,
    ) -> impl Future<Output = Result<Option<u64>, Refused>> + Send;

    /// Admits one write. On return T_max is durable, and no older write is in flight or can pass.
    ///
    /// # Errors
    /// [`Refused::Stale`] if a newer token was seen, also while this waits. [`Refused::Used`]
    /// with [`Usage::Once`]. [`Refused::OlderInFlight`] and [`Refused::Full`] at the bounds.
    fn admit(
        &self,
        resource: &str,
        token: u64,
        usage: Usage,
    ) -> impl Future<Output = Result<Pass, Refused>> + Send;

    /// T_max of a resource, as far as this fence has seen it.
    ///
    /// # Errors
    /// [`Refused::Invalid`], and [`Refused::Storage`] if it cannot be read.
    fn highest(&self, resource: &str) -> impl Future<Output = Result<Option<u64>, Refused>> + Send;
}
