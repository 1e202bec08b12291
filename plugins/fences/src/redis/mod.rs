//! `leasehold fence` for Redis: installs, inspects, removes and tests the function *library*.
//!
//! The library's Lua functions record the highest fencing token of each resource, and refuse writes
//! with lower tokens. Its source is `redis/leasehold.lua`.
//!
//! | file | holds |
//! | --- | --- |
//! | `connect` | connections |
//! | `cluster` | what a command covers in a Redis Cluster |
//! | `library`, `findings` | install, status and remove |
//! | `test`, `schemas`, `session`, `command` | `fence test`, and the commands that it runs |

mod cluster;
mod command;
mod connect;
mod findings;
mod library;
mod schemas;
mod session;
mod test;

pub use cluster::{ONE_NODE, uncovered};
pub use connect::Server;
pub use library::{INSTALL, Installed, Removed, Status, VERSION, highest, install, remove, status};
pub use test::test;
