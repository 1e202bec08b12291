//! Downloads a backup from the service to a file or a pipe, and verifies it on the way.
//!
//! A pipe cannot be read back, so the check has to see the bytes as they pass. The checker is
//! blocking code that pulls from a reader. It runs on a thread of its own and reads from a [`Tee`],
//! which writes each downloaded chunk to the destination first.

use leasehold_cli::complain;
use leasehold_client::{Backup, Client, Error};
use leasehold_node::backup::{self, BackupError, BackupSummary};
use leasehold_wire::api::Code;
use std::fs::File;
use std::io::{self, BufRead as _, Cursor, Read, Write as _};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// How long to wait for a node that is busy with another backup. It is half of the hour that the
/// packaged systemd service and Kubernetes CronJob allow for a run.
const TURN_WITHIN: Duration = Duration::from_secs(1_800);
/// If the destination has blocked for at least this long, it is named as a possible cause of a
/// broken download.
const STALL_MIN: Duration = Duration::from_secs(1);

/// Why there is no backup.
pub(super) enum NotSaved {
    /// The service refused, or the download broke off.
    Service(Box<Error>),
    /// The destination could not be written.
    Write(io::Error),
    /// The data is not a valid backup.
    Check(BackupError),
}

impl NotSaved {
    pub(super) fn is_lack_of_space(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Write(error) if matches!(error.kind(), StorageFull | QuotaExceeded))
    }
}

impl From<Error> for NotSaved {
    fn from(error: Error) -> Self {
        Self::Service(Box::new(error))
    }
}

impl From<io::Error> for NotSaved {
    fn from(error: io::Error) -> Self {
        Self::Write(error)
    }
}

/// Writes a backup to `to`. Returns once all of it is written and verified, and also synced if `to`
/// is a regular file.
pub(super) async fn download(client: &Client, to: &File) -> Result<BackupSummary, NotSaved> {
    let mut source = begin(client).await?;
    let (sender, chunks) = mpsc::channel(1);
    let tee = Tee { chunks, unread: Cursor::default(), to: to.try_clone()? };
    let checking = tokio::task::spawn_blocking(move || backup::check(tee));
    let mut longest_stall = Duration::ZERO;
    while let Some(bytes) = source.next().await.map_err(|it| cut_off(it, longest_stall))? {
        let began = Instant::now();
        if sender.send(bytes.to_vec()).await.is_err() {
            // The checker has stopped reading, and its result says why.
            break;
        }
        longest_stall = longest_stall.max(began.elapsed());
    }
    drop(sender);
    let summary = match checking.await.map_err(io::Error::other)? {
        Ok(summary) => summary,
        // The checker reads from the tee, which fails only if it cannot write to the destination.
        Err(BackupError::Read(error)) => return Err(NotSaved::Write(error)),
        Err(error) => return Err(NotSaved::Check(error)),
    };
    if to.metadata()?.is_file() {
        to.sync_all()?;
    }
    Ok(summary)
}

/// Adds a hint to a broken download if the destination was slow. A node closes the connection of a
/// client that stops reading, and has no way to tell it why.
fn cut_off(error: Error, longest_stall: Duration) -> NotSaved {
    let error = match error {
        Error::Transport { detail } if longest_stall >= STALL_MIN => Error::Transport {
            detail: format!(
                "{detail}. The destination took no data for {} s, and a node hangs up after its \
                 --write-timeout-ms: write the backup to a file first, or raise that setting",
                longest_stall.as_secs()
            ),
        },
        other => other,
    };
    NotSaved::Service(Box::new(error))
}

/// Requests the backup. A node sends one at a time, so this waits if the node is busy.
async fn begin(client: &Client) -> Result<Backup, NotSaved> {
    match client.backup().await {
        Err(error) if error.code() == Some(Code::Overloaded) => {
            complain(
                "waiting: the node is busy, and sends one backup at a time; this backup starts \
                 when the node is free",
            );
            Ok(client.with_budget(TURN_WITHIN).backup().await?)
        }
        begun => Ok(begun?),
    }
}

/// A reader of the downloaded chunks, which writes each chunk to `to` before it hands it out.
struct Tee {
    chunks: mpsc::Receiver<Vec<u8>>,
    unread: Cursor<Vec<u8>>,
    to: File,
}

impl Read for Tee {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.unread.fill_buf()?.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.to.write_all(&chunk)?;
            self.unread = Cursor::new(chunk);
        }
        self.unread.read(into)
    }
}
