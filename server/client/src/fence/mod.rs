//! Fencing for storage written in Rust: refuses a holder that has lost its lock.
//!
//! Storage keeps the highest token of each resource, T_max, and refuses a write with a lower one.
//! It asks a [`Fence`] for a [`Pass`] before each write and drops the pass afterwards. A write
//! counts as *in flight* for as long as its pass exists.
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
//!     /// A new holder calls this first. After the seal no older token can write, so the text
//!     /// that it reads cannot be changed by the previous holder.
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
//! It records the token without writing data.
//!
//! # Choosing a fence
//!
//! | storage | fence |
//! | --- | --- |
//! | loses its data when the process ends | [`MemoryFence`] |
//! | keeps its data, in files or on another server | `RedbFence`, feature `redb` |
//! | is itself in a redb file | `fence::redb::guard`, feature `redb`: check and write in one transaction |
//!
//! Use one fence per storage. Two fences would each see only some of the tokens.
//!
//! # Waiting
//!
//! A newer token is recorded durably on arrival. From then on older tokens are refused, including
//! waiting ones. It then waits up to [`Options::wait_max`] for older passes to be dropped. Equal
//! tokens pass concurrently. If a call is cancelled while it waits, its token stays recorded.
//!
//! Only exclusive grants fence. Do not seal or admit the token of a shared grant: the next reader's
//! token would make it stale.
//!
//! # Bounds
//!
//! A fence stores one row, with its T_max, for each of up to [`Options::resources_max`] resources.
//! Beyond that, the rows with the lowest tokens are *folded*: they are deleted, and the highest of
//! their tokens becomes the *floor*, which is the T_max of every resource without a row. The
//! service numbers the tokens of all locks from one counter, so the folded rows are the oldest. A
//! valid holder whose token is below the floor is refused and must acquire again.
//! [`Stats::folded`] counts the folded rows.
//!
//! | file | holds |
//! | --- | --- |
//! | `row` | the stored row, and the rule that changes it |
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
    /// At most once. The use is recorded before the write is admitted, so a call that is cancelled
    /// at that moment can use the token up without any write.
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
/// The methods need a tokio runtime with timers enabled. The [module](self) says which
/// implementation suits which storage.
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

    /// The highest token that this fence has seen for a resource (T_max), if any.
    ///
    /// # Errors
    /// [`Refused::Invalid`], and [`Refused::Storage`] if it cannot be read.
    fn highest(&self, resource: &str) -> impl Future<Output = Result<Option<u64>, Refused>> + Send;
}
