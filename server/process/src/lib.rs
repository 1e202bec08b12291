//! The operating-system side of a `leasehold` process, which `serve`, the fence proxy and the
//! client commands share.
//!
//! | module | job |
//! | --- | --- |
//! | [`settings`] | merges the settings from a file, the environment and flags |
//! | [`duration`], [`data_dir`] | parse and check durations and the path of the data directory |
//! | [`log`] | writes to standard output and error without ever blocking |
//! | [`init`] | handles signals, and reaps orphans in a container |
//! | [`systemd`] | sends notifications and watchdog pings, and sets log priorities |
//! | [`cores`], [`descriptors`], [`memory`] | find the resource limits of the process |
//! | [`owner`] | sets the owner and the permissions of new files |
//! | [`exit`] | defines the exit codes |
//! | `platform` | has the system calls that differ between Linux and other systems |

pub mod cores;
pub mod data_dir;
pub mod descriptors;
pub mod duration;
pub mod exit;
pub mod init;
pub mod log;
pub mod memory;
pub mod owner;
mod platform;
pub mod settings;
pub mod systemd;
