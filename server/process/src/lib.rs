//! What `serve`, the fence proxy and the client commands share as processes.
//!
//! | file | does |
//! | --- | --- |
//! | [`settings`], [`duration`], [`data_dir`] | file, environment and flags, and the parsers of values |
//! | [`log`] | output that never waits for its reader |
//! | [`init`], [`descriptors`] | signals, orphans, the descriptor limit |
//! | [`exit`] | exit codes |

pub mod data_dir;
pub mod descriptors;
pub mod duration;
pub mod exit;
pub mod init;
pub mod log;
pub mod settings;
