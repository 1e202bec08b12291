//! Support for black-box tests: server processes, a plain HTTP/1.1 client and a history checker.
//!
//! This crate does not link the server, so tests see only what operators and clients see.

pub mod certificate;
pub mod churn;
mod client;
mod clock;
mod cluster;
mod disk;
mod files;
pub mod firewall;
pub mod haproxy;
pub mod harms;
mod history;
mod network;
pub mod nginx;
pub mod pgbouncer;
mod policies;
mod ports;
pub mod postgres;
pub mod process;
mod programs;
mod random;
pub mod redis;
mod relay;
mod response;
mod roaming;
mod server;
mod stop;
pub mod storm;
mod tier;
mod uplink;
mod verbs;
mod wait;
mod watcher;

pub use client::{Client, encode};
pub use clock::{Clocks, WallClock, ahead};
pub use cluster::{Cluster, Nodes, fake_dns, slow_sync};
pub use disk::{Disk, Flood};
pub use files::Files;
pub use history::{About, Breach, Force, History, OpenAttempt};
pub use network::Network;
pub use policies::{enforced, enforced_by, guest, guest_path, padded_guest};
pub use ports::free_ports;
pub use programs::{leasehold_bin, next_bin, repository};
pub use random::Random;
pub use relay::Relays;
pub use response::Response;
pub use roaming::{AddressBook, Roaming};
pub use serde_json::{Value, json};
pub use server::{Builder, Refused, Server, listening_address};
pub use stop::Stop;
pub use tier::{by_tier, rounds};
pub use uplink::Uplink;
pub use verbs::{ask, ask_on, with};
pub use wait::{eventually, within};
pub use watcher::{WatchItem, Watcher};
