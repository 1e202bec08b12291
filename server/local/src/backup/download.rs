//! Copies a backup from the service to a file or a pipe, and checks it on the way.

use leasehold_cli::complain;
use leasehold_client::{Backup, Client, Error};
use leasehold_node::backup::{self, BackupError, BackupSummary};
use leasehold_wire::api::Code;
use std::fs::File;
use std::io::{self, BufRead as _, Cursor, Read, Write as _};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// How long to wait for a node that is sending another backup: half of what the timer allows a run.
const TURN_WITHIN: Duration = Duration::from_secs(1_800);
/// A destination that pauses for less is hardly the reason why a backup was cut off.
const STALL_MIN: Duration = Duration::from_secs(1);

/// Why there is no backup.
pub(super) enum NotSaved {
    Service(Box<Error>),
    Write(io::Error),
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

/// Returns once all of it is written, and synced if `to` is a regular file.
pub(super) async fn download(client: &Client, to: &File) -> Result<BackupSummary, NotSaved> {
    let mut source = begin(client).await?;
    let (sender, chunks) = mpsc::channel(1);
    let tee = Tee { chunks, unread: Cursor::default(), to: to.try_clone()? };
    let checking = tokio::task::spawn_blocking(move || backup::check(tee));
    let mut longest_stall = Duration::ZERO;
    while let Some(bytes) = source.next().await.map_err(|it| cut_off(it, longest_stall))? {
        let began = Instant::now();
        if sender.send(bytes.to_vec()).await.is_err() {
            break;
        }
        longest_stall = longest_stall.max(began.elapsed());
    }
    drop(sender);
    let summary = match checking.await.map_err(io::Error::other)? {
        Ok(summary) => summary,
        // A read of the tee fails only if its write does.
        Err(BackupError::Read(error)) => return Err(NotSaved::Write(error)),
        Err(error) => return Err(NotSaved::Check(error)),
    };
    if to.metadata()?.is_file() {
        to.sync_all()?;
    }
    Ok(summary)
}

/// The node cannot say why it has hung up on a reader that did not read.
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

/// Writes each chunk out before its reader gets it.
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
