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
}

/// A log that is read to its end, and still unchanged.
pub(crate) struct Recovered {
    wal: Wal,
    /// All before this position is known to be durable.
    synced: u64,
}

impl Replay {
    pub(crate) fn begin(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (header, whole_copy) = Header::read(&*medium)?;
        let (size, had) = (medium.size()?, header.ring.file_bytes());
        if size < had {
            return Err(io::Error::other(format!("it has {size} of its {had} bytes")));
        }
        Ok(Self { wal: Wal::new(medium, header, whole_copy), window: Vec::new(), window_at: 0 })
    }

    /// The note of the last checkpoint.
    pub(crate) fn note(&self) -> &[u8] {
        &self.wal.header.note
    }

    /// Visits the position and body of each frame.
    pub(crate) fn run(
        mut self,
        mut each: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<Recovered> {
        let (salt, mut at) = (self.wal.header.salt, self.wal.header.ring.start);
        let mut synced = self.wal.end();
        while let Some(size) = frame::size(self.look(at, HEAD_BYTES)?, at, salt)
            && let Some(body) = frame::body(self.look(at, size)?, at, salt)
        {
            each(at, body)?;
            synced = synced.max(at);
            at += size.next_multiple_of(ALIGN) as u64;
        }
        if at < self.wal.end() || self.has_tag_from(at + ALIGN as u64)? {
            return Err(io::Error::other(format!("its commit at position {at} is damaged")));
        }
        if frame::size(
            &self.wal.stream.read(at..at + HEAD_BYTES as u64)?.unwrap_or_default(),
            at,
            salt,
        )
        .is_some()
        {
            tracing::warn!(
                position = at,
                "the last commit in the log is incomplete and is dropped: that is normal after a power cut"
            );
        }
        self.wal.header.end = at;
        Ok(Recovered { wal: self.wal, synced })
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

    /// Makes what was read durable, and opens the log for writing.
    pub(crate) fn resume(self) -> io::Result<Wal> {
        let Self { mut wal, synced } = self;
        // Fills the holes of a sparse copy. A full disk is no reason not to start.
        let _ = wal.stream.medium.allocate(0..wal.header.ring.file_bytes());
        // After a failed sync, the kernel may cache a frame that it will never write.
        let last = wal.stream.read(synced..wal.end())?.unwrap_or_default();
        wal.stream.write(synced, &last)?;
        // Erases the head of a torn frame. The next one has the same tag, and could complete it.
        let head = wal.spare_bytes().min(HEAD_BYTES as u64) as usize;
        wal.stream.write(wal.end(), &[0; HEAD_BYTES][..head])?;
        wal.sync()?;
        wal.write_header()?;
        Ok(wal)
    }
}
