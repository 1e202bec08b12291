//! Reads a log from its start, and tells a torn write from damage.

use super::Wal;
use super::frame::{self, ALIGN, HEAD_BYTES};
use super::header::Header;
use super::medium::Medium;
use super::ring::Stream;
use std::io;
use std::sync::Arc;

const WINDOW_BYTES: usize = 256 << 10;

/// A log whose header is read.
pub(crate) struct Replay {
    wal: Wal,
    window: Vec<u8>,
    window_at: u64,
    /// The end of the frames that were read.
    at: u64,
    synced: u64,
}

/// A log that is read to its end, and still unchanged.
pub(crate) struct Recovered {
    wal: Wal,
    /// All before this position is known to be durable.
    synced: u64,
    pub(crate) end: End,
}

/// What follows the last whole frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The end mark: no later frame was ever synced.
    Mark,
    /// The tag of a frame that a power cut tore, or that is damaged.
    BadFrame,
    /// Neither: a torn or damaged tag, or the log of a release that wrote no mark.
    Unmarked,
}

impl Replay {
    pub(crate) fn begin(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (header, whole_copy) = Header::read(&*medium)?;
        let (at, synced) = (header.ring.start, header.end);
        let wal = Wal::new(medium, header, whole_copy);
        Ok(Self { wal, window: Vec::new(), window_at: 0, at, synced })
    }

    /// The note of the last checkpoint.
    pub(crate) fn note(&self) -> &[u8] {
        &self.wal.header.note
    }

    /// Visits the position and body of each frame. Refuses a log that has provably lost one.
    pub(crate) fn run(
        mut self,
        each: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<Recovered> {
        let (size, had) = (self.wal.stream.medium.size()?, self.wal.header.ring.file_bytes());
        if size < had {
            return Err(io::Error::other(format!(
                "the file is truncated: it has {size} of its {had} bytes"
            )));
        }
        self.visit(each)?;
        let (at, salt) = (self.at, self.wal.header.salt);
        let end = match self.look(at, ALIGN)?.first_chunk() {
            Some(word) if *word == frame::end_mark(at, salt) => End::Mark,
            Some(word) if *word == frame::tag(at, salt) => End::BadFrame,
            _ => End::Unmarked,
        };
        if at < self.wal.end() || self.has_tag_from(at + ALIGN as u64)? {
            return Err(io::Error::other(format!(
                "the WAL frame at position {at} is damaged, although it had been synced to disk"
            )));
        }
        self.wal.header.end = at;
        Ok(Recovered { wal: self.wal, synced: self.synced, end })
    }

    /// Like [`Self::run`], but takes the first fault for the end. The result is only for reading.
    pub(crate) fn salvage(mut self, each: impl FnMut(u64, &[u8]) -> io::Result<()>) -> Recovered {
        let _ = self.visit(each);
        self.wal.stopped = Some("the log is damaged".to_owned());
        Recovered { wal: self.wal, synced: self.synced, end: End::Unmarked }
    }

    fn visit(&mut self, mut each: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()> {
        let salt = self.wal.header.salt;
        while let at = self.at
            && let Some(size) = frame::size(self.look(at, HEAD_BYTES)?, at, salt)
            && let Some(body) = frame::body(self.look(at, size)?, at, salt)
        {
            each(at, body)?;
            self.synced = self.synced.max(at);
            self.at += size.next_multiple_of(ALIGN) as u64;
        }
        Ok(())
    }

    /// Even the tag of a later frame proves that all before it were synced (W1).
    fn has_tag_from(&mut self, mut at: u64) -> io::Result<bool> {
        let (salt, limit) = (self.wal.header.salt, self.wal.header.ring.limit());
        while at + ALIGN as u64 <= limit {
            for word in self.look(at, ALIGN)?.as_chunks().0 {
                if *word == frame::tag(at, salt) {
                    return Ok(true);
                }
                at += ALIGN as u64;
            }
        }
        Ok(false)
    }

    /// At least `len` bytes from `at`, unless the ring ends before. `at` must not fall.
    fn look(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        if at + len as u64 > self.window_at + self.window.len() as u64 {
            let end = self.wal.header.ring.limit().min(at + len.max(WINDOW_BYTES) as u64);
            (self.window, self.window_at) =
                (self.wal.stream.read(at..end)?.unwrap_or_default(), at);
        }
        Ok(&self.window[(at - self.window_at) as usize..])
    }
}

impl Recovered {
    pub(crate) fn stream(&self) -> &Arc<Stream> {
        &self.wal.stream
    }

    /// The size of the file, which bounds what a lost end can have held.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.wal.header.ring.file_bytes()
    }

    /// Makes what was read durable, and opens the log for writing.
    pub(crate) fn resume(self) -> io::Result<Wal> {
        let Self { mut wal, synced, .. } = self;
        // Fills the holes of a sparse copy. A full disk is no reason not to start.
        let _ = wal.stream.medium.allocate(0..wal.header.ring.file_bytes());
        // After a failed sync, the kernel may cache a frame that it will never write.
        let last = wal.stream.read(synced..wal.end())?.unwrap_or_default();
        wal.stream.write(synced, &last)?;
        // The zeros erase the rest of a torn head, which the tag of the next frame could complete.
        let head = [frame::end_mark(wal.end(), wal.header.salt), [0; ALIGN]].concat();
        let room = (wal.header.ring.limit() - wal.end()).min(HEAD_BYTES as u64) as usize;
        wal.stream.write(wal.end(), &head[..room])?;
        wal.sync()?;
        wal.record_end()?;
        Ok(wal)
    }
}
