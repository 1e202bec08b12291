//! Reads a log after a restart. It distinguishes a last frame that a power cut has torn, which is
//! dropped, from damage to synced frames, which is refused.
//!
//! The log is a sequence of checksummed *frames*, one for each write and sync. A frame begins with
//! a *tag* that is derived from its position in that sequence, and an *end mark* follows the last
//! frame. The labels such as W1 name the invariants in the parent module.

use super::Wal;
use super::frame::{self, ALIGN, HEAD_BYTES};
use super::header::Header;
use super::medium::Medium;
use super::ring::Stream;
use std::io;
use std::sync::Arc;

const WINDOW_BYTES: usize = 256 << 10;

/// A log whose header has been read, and whose frames are to be read next.
pub(crate) struct Replay {
    wal: Wal,
    /// The bytes that have been read ahead, from the position `window_at` on.
    window: Vec<u8>,
    window_at: u64,
    /// The position after the last frame that has been read.
    at: u64,
    synced: u64,
}

/// A log that has been read to its end. Nothing has been written to it yet.
pub(crate) struct Recovered {
    wal: Wal,
    /// Everything before this position is known to be durable. The last frame may lie after it, and
    /// be only in the kernel's cache.
    synced: u64,
    pub(crate) end: End,
}

/// What the recovery has found after the last intact frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The end mark, which proves that no later frame was ever synced (W5).
    Mark,
    /// The tag of a frame that is not intact. Either a power cut tore it before its sync, or it was
    /// synced and damaged later.
    BadFrame,
    /// Neither an end mark nor a tag. These bytes are torn or damaged, or the log is from a release
    /// that wrote no end mark.
    Unmarked,
}

impl Replay {
    pub(crate) fn begin(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (header, whole_copy) = Header::read(&*medium)?;
        let (at, synced) = (header.ring.start, header.end);
        let wal = Wal::new(medium, header, whole_copy);
        Ok(Self { wal, window: Vec::new(), window_at: 0, at, synced })
    }

    /// The caller's summary of the frames that it has freed, as stored in the header.
    pub(crate) fn note(&self) -> &[u8] {
        &self.wal.header.note
    }

    /// Calls `each` with the position and the body of every frame.
    ///
    /// Fails if a synced frame is provably lost: the file is shorter than its header says, the
    /// frames end before the header's `end`, or a later frame follows a bad one.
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

    /// Like [`Self::run`], but treats the first damage or error as the end of the log. The result
    /// can only be read.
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

    /// Whether the tag of any frame appears at position `at` or later.
    ///
    /// A frame is written only after all earlier ones are synced (W1). So a later tag, even without
    /// its frame, proves that a bad frame before it is damage and not a torn write.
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

    /// Returns at least `len` bytes from position `at`, or fewer if the ring ends before. It reads
    /// ahead into a buffer, so `at` must never be lower than in the previous call.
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

    /// The size of the file. It is an upper bound on how much a lost end of the log can have held.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.wal.header.ring.file_bytes()
    }

    /// Makes what was read durable, and opens the log for writing.
    pub(crate) fn resume(self) -> io::Result<Wal> {
        let Self { mut wal, synced, .. } = self;
        // If the file is a sparse copy, allocate its holes, so that the spare space is really
        // reserved. A failure is ignored, because a full disk must not prevent the start.
        let _ = wal.stream.medium.allocate(0..wal.header.ring.file_bytes());
        // Write the frame that is not known to be durable again. If its sync failed in the previous
        // process, the kernel may still return it from its cache, but will never write it to the
        // disk.
        let last = wal.stream.read(synced..wal.end())?.unwrap_or_default();
        wal.stream.write(synced, &last)?;
        // Write the end mark, and zeros over the checksum and length of any torn frame. Otherwise a
        // second power cut could keep only the next frame's tag, which is the same at this
        // position, and make the old torn frame valid.
        let head = [frame::end_mark(wal.end(), wal.header.salt), [0; ALIGN]].concat();
        let room = (wal.header.ring.limit() - wal.end()).min(HEAD_BYTES as u64) as usize;
        wal.stream.write(wal.end(), &head[..room])?;
        wal.sync()?;
        wal.record_end()?;
        Ok(wal)
    }
}
