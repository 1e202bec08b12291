//! What `serve`, the fence proxy and the client commands share as processes.
//!
//! | file | does |
//! | --- | --- |
//! | [`settings`], [`duration`], [`data_dir`] | file, environment and flags, and the parsers of values |
//! | [`log`] | output that never waits for its reader |
//! | [`init`] | signals and orphans |
//! | [`systemd`] | notifications, the watchdog, priorities in the journal |
//! | [`cores`], [`descriptors`], [`memory`] | the limits of the process |
//! | [`owner`] | the owner and the mode of new files |
//! | [`exit`] | exit codes |
//! | `platform` | the calls that differ between Linux and other systems |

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
