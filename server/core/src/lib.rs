//! The lock rules of Leasehold: commands in, outcomes and events out.
//!
//! | file | holds |
//! | --- | --- |
//! | [`name`], [`ids`], [`command`], [`outcome`] | inputs and outputs |
//! | [`limits`] | replicated limits |
//! | [`LockTable`] | the state and its entry point, [`LockTable::apply`] |
//! | `acquire`, `release`, `renew`, `lease`, `expire`, `trim` | one rule per file |
//! | `administer`, `force` | operator actions and audit records |
//! | [`catalog`], `value` | a replicated map of bytes |
//! | `queue`, `deadlock`, `requests` | queue order, deadlock detection, idempotency |
//! | [`approval`], `turn` | when a policy verdict holds, and when a waiter needs a new one |
//! | `semaphore` | permits and slots |
//! | [`job`] | the runs of scheduled jobs |
//! | [`row`], `snapshot`, `digest`, `import` | the state as canonical rows |
//! | [`stored`] | the rules of the stored format |
//! | [`restore`] | how a restored state starts anew |
//! | [`view`], [`list`], `live`, [`client_position`] | reads: items, pages, why a client waits |
//! | `index` | secondary indexes for lists |
//! | [`sound`](LockTable::sound) | the invariants as a function |
//!
//! A *single* lease is opened by an acquire and ends with that grant. An *explicit* lease holds
//! many grants and tickets. A *ticket* is a waiter's place in a lock's queue, and is *attached*
//! while a connected request waits on it. A *row* is one record of a snapshot, such as a lease or a
//! grant.
//!
//! `ARCHITECTURE.md` lists the invariants that these rules keep.

mod acquire;
mod administer;
pub mod ahead;
pub mod approval;
mod calendar;
pub mod catalog;
mod census;
pub mod client_position;
mod clients;
pub mod command;
mod cow_map;
mod deadlock;
mod digest;
mod expire;
mod fnv;
mod force;
pub mod ids;
mod import;
mod index;
pub mod job;
mod lease;
pub mod limits;
pub mod list;
mod live;
mod machine;
pub mod name;
pub mod outcome;
mod principals;
mod queue;
mod release;
mod renew;
mod requests;
pub mod restore;
pub mod row;
mod scope;
pub mod search;
mod semaphore;
mod snapshot;
mod sound;
mod state;
pub mod stored;
mod trim;
mod turn;
mod value;
pub mod view;
mod withdraw;

pub use approval::{Approval, Covers};
pub use calendar::Calendar;
pub use catalog::Catalog;
pub use census::Census;
pub use command::{Command, Header};
pub use ids::{ClusterId, LeaseId, Revision, TicketId, Token};
pub use import::ImportError;
pub use index::Piece;
pub use limits::Limits;
pub use machine::LockTable;
pub use name::{ClientId, Owner, Period, Principal, RequestId, ResourceName};
pub use outcome::{Applied, Event, EventKind, Outcome, Refusal};
pub use principals::Used;
pub use restore::Restore;
pub use scope::Scope;
pub use snapshot::{DIGEST_VERSION, Frozen, digest_of};
pub use sound::Breach;
