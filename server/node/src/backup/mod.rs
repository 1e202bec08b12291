//! Backups of a live cluster, and new clusters that are made from saved data.
//!
//! A *backup* is one file with the replicated state (locks, leases, policies and settings) and the
//! history (ended grants, audit records and changes). A *restore* makes a data directory from a
//! backup. A *recovery* makes one from the files of a surviving or damaged node. Both yield a new
//! cluster of one node, in which all earlier grants have ended.
//!
//! # The file
//!
//! ```text
//! leasehold backup   16 bytes of text
//! version            4 bytes, little endian: 1
//! frame ...          length of what follows the checksum    4 bytes, little endian
//!                    CRC-32 of what follows                 4 bytes, little endian
//!                    kind                                   1 byte
//!                    content
//! ```
//!
//! | kind | content | how many |
//! | --- | --- | --- |
//! | 1 | head: cluster, revision, newest token, log id, time, node, release, command version | 1 |
//! | 2 | a chunk of the state, as a snapshot has it, 256 KiB at most | 1 or more |
//! | 3 | a piece of the history: ended grants, audit records, changes | 1 or more |
//! | 4 | end: counts, the digest of the state, CRC-32 of all bytes before this frame | 1 |
//!
//! The *revision* is the sequence number of the state's last change, and the *digest* is a hash of
//! the state. The *command version* numbers the set of commands that a release must know to restore
//! the file.
//!
//! Each content is a version byte followed by postcard, a compact binary format for serde. The
//! tests compare the encoding with `server/node/golden/backup.hex`. A frame is at most 1 MiB, which
//! bounds the memory needed beside the state itself.
//!
//! Invariants:
//!
//! - **B1** A backup holds every write that was acknowledged before it was requested, with every
//!   field that the node has stored.
//! - **B2** A truncated, damaged or too new file is refused before anything is written. A pipe can
//!   be read only once, so what was written of it is removed again.
//! - **B3** A restored or recovered node never reissues a token (`leasehold_core::restore`). It
//!   reports its history as incomplete for the time before its first start.
//! - **B4** Existing data is never changed: a restore needs an empty directory, and a recovery
//!   keeps the old files. No node starts on an incomplete directory.

mod floor_note;
mod frame;
mod new_directory;
mod read;
mod recover;
mod restore;
mod salvage;
#[cfg(test)]
pub(crate) mod tests;
mod write;

#[cfg(test)]
pub(crate) use frame::Framer;
pub use new_directory::{FloorChoice, RestoreFailed, Restored};
pub use read::{BackupError, BackupSummary, check, cluster_of};
pub use recover::{RecoverSettings, recover};
pub use restore::{PlannedRestore, RestoreSettings, refuse_content, restore};
pub use write::Backup;

use crate::codec::{BackupEnd, BackupHead};
