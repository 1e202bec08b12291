//! Reads and verifies a backup as a stream, so that a pipe works as well as a file.
//!
//! A backup is a sequence of checksummed *frames*, in this order: a header, the *chunks* that hold
//! the rows of the lock state, the *parcels* that hold the history, and an end frame with totals.
//! [`Reader`] checks that order and compares the totals with what it has read. Only the state's
//! *digest*, a hash of the whole lock table, is left to the caller, because checking it needs the
//! table.

use super::frame::{END, Frames, HEAD, HISTORY, STATE};
use super::{BackupEnd, BackupHead};
use crate::codec::{self, DecodeError};
use crate::storage::history::Parcel;
use crate::storage::state::{Joiner, Totals};
use crate::types::Outdated;
use leasehold_core::row::Row;
use leasehold_core::{Command, ImportError};
use std::io::{self, Read};

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Reading the file failed.
    #[error("the backup could not be read")]
    Read(#[source] io::Error),
    /// The magic bytes are missing.
    #[error("the file is not a backup of Leasehold")]
    NoBackup,
    /// The format version is unknown.
    #[error(
        "the file is a backup of format {found}, and this binary reads format {reads}: use the \
         Leasehold version that wrote it, or a later one"
    )]
    Version {
        /// The file's format.
        found: u32,
        /// The format that this binary reads.
        reads: u32,
    },
    /// The backup is from a cluster with a newer format of log entries than this binary supports.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// The file is truncated.
    #[error("{}", describe_cut(*.at))]
    CutOff {
        /// How many bytes there are.
        at: u64,
    },
    /// A checksum, a length or the structure is wrong.
    #[error("the backup is damaged at byte {at}: {what}")]
    Damaged {
        /// The byte offset.
        at: u64,
        /// What is wrong there.
        what: &'static str,
    },
    /// A frame cannot be decoded.
    #[error("the backup is damaged at byte {at}")]
    Part {
        /// The byte offset.
        at: u64,
        /// The decoder's error.
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The state is inconsistent.
    #[error("the backup contains an invalid lock state")]
    State(#[from] ImportError),
}

/// Describes a verified backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// The cluster it was taken from, as 32 hexadecimal digits.
    pub cluster: Option<String>,
    /// Its revision.
    pub revision: u64,
    /// The newest token in it.
    pub last_token: u64,
    /// When it was taken, in milliseconds by the node's wall clock.
    pub taken_at_ms: u64,
    /// The node that wrote it.
    pub node: u64,
    /// The version of that node.
    pub version: String,
    /// Its length in bytes.
    pub bytes: u64,
    /// The state digest from the last frame.
    pub digest: u128,
}

/// Reads a whole backup and verifies it as far as possible without building its state.
pub fn check(from: impl Read) -> Result<BackupSummary, BackupError> {
    let mut reader = Reader::begin(from)?;
    while reader.next()?.is_some() {}
    let digest = reader.verify_totals()?;
    let BackupHead { cluster, revision, last_token, taken_at_ms, node, version, .. } = reader.head;
    Ok(BackupSummary {
        cluster: cluster.map(|cluster| cluster.to_string()),
        revision,
        last_token,
        taken_at_ms,
        node,
        version,
        bytes: reader.frames.at(),
        digest,
    })
}

/// The cluster of a backup, as in [`BackupSummary`]. Reads only the first frame.
pub fn cluster_of(from: impl Read) -> Result<Option<String>, BackupError> {
    Ok(Reader::begin(from)?.head.cluster.map(|cluster| cluster.to_string()))
}

/// One item of a backup: a row of the lock state, or a parcel of the history.
pub(super) enum Piece {
    Row(Row),
    History(Parcel),
}

/// Yields the rows of the state, then the parcels of the history.
pub(super) struct Reader<R> {
    pub(super) head: BackupHead,
    frames: Frames<R>,
    /// Joins the chunks of the state, because a row may span two of them.
    joiner: Joiner,
    /// The totals of the frames so far, to compare with those in the end frame.
    counted: BackupEnd,
    /// The end frame, once it has been read.
    end: Option<BackupEnd>,
    /// Whether the history's final parcel has been read, so that only the end frame may follow.
    last: bool,
}

impl<R: Read> Reader<R> {
    pub(super) fn begin(from: R) -> Result<Self, BackupError> {
        let mut frames = Frames::begin(from)?;
        let at = frames.at();
        let head = match frames.next()? {
            (HEAD, content, _) => codec::decode_backup_head(&content).map_err(part(at))?,
            _ => {
                return Err(BackupError::Damaged {
                    at,
                    what: "the first frame is not the backup header",
                });
            }
        };
        let knows = Command::NEWEST;
        if head.command_version > knows {
            return Err(Outdated { needs: head.command_version, knows }.into());
        }
        let (joiner, counted) = Default::default();
        Ok(Self { head, frames, joiner, counted, end: None, last: false })
    }

    /// Returns `None` once the last frame is read and verified.
    pub(super) fn next(&mut self) -> Result<Option<Piece>, BackupError> {
        while self.end.is_none() {
            if let Some(row) = self.joiner.row().map_err(part(self.frames.at()))? {
                return Ok(Some(Piece::Row(row)));
            }
            if let Some(parcel) = self.read_frame()? {
                return Ok(Some(Piece::History(parcel)));
            }
        }
        Ok(None)
    }

    /// Returns the parcel of a history frame. Other frames only advance the reader.
    fn read_frame(&mut self) -> Result<Option<Parcel>, BackupError> {
        let at = self.frames.at();
        let (kind, content, before) = self.frames.next()?;
        match kind {
            STATE if self.counted.pieces == 0 => {
                self.counted.state.chunks += 1;
                self.joiner.add(&content).map_err(part(self.frames.at()))?;
                Ok(None)
            }
            HISTORY if self.counted.state.chunks > 0 && !self.last => {
                let parcel = codec::decode_backup_piece(&content).map_err(part(at))?;
                let Parcel { records, audits, changes, last, .. } = &parcel;
                self.last = *last;
                self.counted.pieces += 1;
                self.counted.history_rows += (records.len() + audits.len() + changes.len()) as u64;
                Ok(Some(parcel))
            }
            END if self.last => {
                let end = codec::decode_backup_end(&content).map_err(part(at))?;
                let state = Totals { chunks: self.counted.state.chunks, ..end.state };
                if end != (BackupEnd { state, sum: before, ..self.counted }) {
                    return Err(BackupError::Damaged {
                        at,
                        what: "the counts or the checksum in the last frame do not match the \
                               frames before it",
                    });
                }
                if !self.frames.is_over()? {
                    return Err(BackupError::Damaged {
                        at,
                        what: "there is data after the last frame",
                    });
                }
                self.end = Some(end);
                Ok(None)
            }
            _ => Err(BackupError::Damaged {
                at,
                what: "a frame is out of order or of an unknown type",
            }),
        }
    }

    /// Compares the rows read with the last frame's totals. Returns the expected digest.
    pub(super) fn verify_totals(&self) -> Result<u128, BackupError> {
        let at = self.frames.at();
        let Some(end) = &self.end else { return Err(BackupError::CutOff { at }) };
        let found = (self.joiner.count, self.joiner.bytes, self.joiner.is_done());
        if found != (end.state.rows, end.state.bytes, true) {
            return Err(BackupError::Damaged {
                at,
                what: "the size of the lock state does not match the recorded totals",
            });
        }
        Ok(end.state.digest)
    }
}

/// Turns a decoder's error into a [`BackupError`] at byte offset `at`.
fn part(at: u64) -> impl Fn(DecodeError) -> BackupError + Copy {
    move |cause| BackupError::Part { at, cause: Box::new(cause) }
}

fn describe_cut(at: u64) -> String {
    if at == 0 {
        return "the backup is empty: check the command that wrote it".to_owned();
    }
    format!(
        "the backup is cut off after {at} bytes: it was not completed or not copied whole, or the \
         length field of its last frame is damaged"
    )
}
