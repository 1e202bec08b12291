//! The async client of Leasehold: leases, guards, fencing tokens, and watch.
//!
//! Acquire a lock, write with its token, release it:
//!
//! ```
//! use leasehold_client::{Client, State};
//! use std::time::Duration;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = leasehold_client_fake::Service::start().await?;
//! # let url = server.url();
//! // Several servers may be named; any of them answers for the cluster.
//! let client = Client::builder().server(url).client_id("billing-worker-7").build()?;
//!
//! // Waits for up to a minute. The guard renews the lock in the background until it is dropped.
//! let guard = client
//!     .acquire("invoice/42")
//!     .ttl(Duration::from_secs(10))
//!     .wait(Duration::from_secs(60))
//!     .await?;
//!
//! // Storage that checks the token refuses a holder that has lost the lock without noticing.
//! for (name, value) in guard.fencing_headers() {
//!     println!("{name}: {value}");
//! }
//! # let write_invoice = async |_token: u64| {};
//!
//! // Work only while the lock is held: `lost` resolves before anybody else can be let in.
//! tokio::select! {
//!     () = write_invoice(guard.token()) => {}
//!     why = guard.lost() => panic!("stopped in time: {why}"),
//! }
//! assert_eq!(guard.state(), State::Held);
//!
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`api`] has the types of the requests and answers. They may gain fields in any release.
//!
//! The table lists the source files, from the highest layer to the lowest. Many of them add methods
//! to [`Client`].
//!
//! | file | holds |
//! | --- | --- |
//! | [`testing`] | a fake service for the tests of applications |
//! | [`api`] | the types of the requests and answers |
//! | [`AcquireAll`] (`several`), [`Lead`] (`election`) | several locks in one call; leader election |
//! | [`Acquire`], `semaphore`, `nesting`, [`Guard`], `keeper`, [`Lease`], `renewal` | a lock request, a held lock, a lease with many locks; the renewal rule |
//! | `operator`, `policies`, `readers`, `verbs`, `filters`, [`Watch`], `sse`, [`Pages`], [`Backup`] | the calls; events, lists, backups |
//! | `call`, `attempts`, `sent`, `combiner`, `turns`, `retry`, `leader`, `liveness`, `backoff`, `leftovers` | sending a call, alone or in a batch; retries, also of failed releases; leader discovery, probes |
//! | [`Builder`], [`Client`], `shutdown`, `transport`, `credential`, `headers`, `proxy`, `memory`, `failure`, `servers` | the handle, its connections, failover |
//! | [`Answer`], [`Error`], `encode` | what calls take and return |
//! | [`Belief`], [`validity`] | whether a lock is held, uncertain or lost |
//! | `timer`, `sleepers`, [`Alarm`], [`BootInstant`] (`clock`) | the clock that runs through a suspend |
//! | `platform` | that clock and its timers, on Linux and elsewhere |
//! | [`fence`], `stale` | fencing for storage written in Rust; the refusals of other fences |
//!
//! Invariants:
//!
//! - A lock counts as held for at most `valid_for_ms` after the confirmed request was sent; see
//!   [`validity`]. The exception is a hypervisor pause, which goes unnoticed until the wall clock
//!   jumps or the service responds; see [`BootInstant`].
//! - A call that may have taken effect is repeated only with the same `request_id`, or if it is
//!   idempotent.
//! - No call takes longer than its wait for a lock plus its time limit, [`Builder::budget`]. A call
//!   that may wait for a policy to compile gets three minutes more, and a transfer of the
//!   leadership gets 20 s more.
//! - An abandoned acquire leaves neither a grant nor a place in the lock's queue, once the service
//!   is reachable.
//!
//! The client needs a service of release 0.8.0 or later. Scheduled jobs need command version 9.
//!
//! It is made for Linux, and for development on macOS, where a waiting task notices a suspend up to
//! 50 ms after the machine wakes up. The code for macOS is tested only on Linux.

mod acquire;
mod alarm;
mod answer;
pub mod api;
mod attempts;
mod backoff;
mod backup;
mod belief;
mod builder;
mod call;
mod client;
mod clock;
mod combiner;
mod credential;
mod credential_command;
mod election;
mod encode;
mod error;
mod failure;
pub mod fence;
mod filters;
mod guard;
mod headers;
mod jobs;
mod keeper;
mod leader;
mod lease;
mod leftovers;
mod liveness;
mod memory;
mod nesting;
mod operator;
mod pages;
mod platform;
mod policies;
mod proxy;
mod readers;
#[doc(hidden)]
pub mod renewal;
mod retry;
mod semaphore;
mod sent;
mod servers;
mod several;
mod shutdown;
mod sleepers;
mod sse;
mod stale;
pub mod testing;
mod timer;
mod transport;
mod turns;
pub mod validity;
mod verbs;
mod watch;

pub use acquire::Acquire;
pub use alarm::Alarm;
pub use answer::Answer;
pub use backup::Backup;
pub use belief::Belief;
pub use builder::Builder;
#[doc(hidden)]
pub use builder::{trimmed, unless_blank};
pub use client::Client;
pub use clock::BootInstant;
pub use election::{Lead, Leader};
pub use encode::fencing_resource;
pub use error::Error;
pub use filters::{GrantsFilter, LeasesFilter, LocksFilter};
pub use guard::Guard;
pub use lease::Lease;
pub use leasehold_wire as wire;
pub use pages::Pages;
#[doc(hidden)]
pub use servers::addresses;
pub use several::{AcquireAll, Guards, lock_order};
pub use stale::is_stale_token;
pub use validity::{Lost, State};
pub use verbs::new_request_id;
pub use watch::{Watch, WatchFilter, WatchItem};
