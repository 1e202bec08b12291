//! The cheapest durable log: it writes into blocks that exist, so that no metadata is synced.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::mpsc;

use tokio::sync::oneshot;

const PAGE: [u8; 4096] = [0; 4096];
const FILE_BYTES: u64 = 4 << 20;
/// About the size of a command. It divides a page, so that a single record dirties only one.
const RECORD_BYTES: usize = 128;

#[derive(Debug)]
pub(crate) struct PlainLog {
    file: File,
    at: u64,
}

impl PlainLog {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let file = tempfile::tempfile_in(dir)?;
        (0..FILE_BYTES).step_by(PAGE.len()).try_for_each(|at| file.write_all_at(&PAGE, at))?;
        file.sync_all()?;
        Ok(Self { file, at: 0 })
    }

    /// One write and one sync.
    pub(crate) fn append(&mut self, records: usize) -> io::Result<()> {
        let bytes = vec![1; records * RECORD_BYTES];
        if self.at + bytes.len() as u64 > FILE_BYTES {
            self.at = 0;
        }
        self.file.write_all_at(&bytes, self.at)?;
        self.at += bytes.len() as u64;
        self.file.sync_data()
    }
}

/// A thread that appends all waiting records at once.
#[derive(Debug, Clone)]
pub(crate) struct GroupCommit(mpsc::Sender<oneshot::Sender<()>>);

impl GroupCommit {
    pub(crate) fn start(mut log: PlainLog) -> Self {
        let (queue, queued) = mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || {
            while let Ok(first) = queued.recv() {
                let group: Vec<_> = [first].into_iter().chain(queued.try_iter()).collect();
                if log.append(group.len()).is_ok() {
                    group.into_iter().for_each(|synced| _ = synced.send(()));
                }
            }
        });
        Self(queue)
    }

    /// Whether a record became durable.
    pub(crate) async fn commit(&self) -> bool {
        let (synced, wait) = oneshot::channel();
        self.0.send(synced).is_ok() && wait.await.is_ok()
    }
}
