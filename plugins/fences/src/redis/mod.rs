//! The Redis function library and its test.
//!
//! | file | holds |
//! | --- | --- |
//! | `connect` | connections |
//! | `cluster` | what a command covers in a Redis Cluster |
//! | `library`, `findings` | install, status and remove |
//! | `test`, `schemas`, `session`, `command` | `fence test`, and the commands that it races |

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
