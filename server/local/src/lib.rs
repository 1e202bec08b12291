//! The commands that work on this machine's files and processes, and need the server's own code.
//!
//! The commands that only call a node are in `leasehold_cli`.

pub mod backup;
pub mod demo;
pub mod generate;
mod platform;
pub mod policy;
pub mod restore;
