//! A write-ahead log in one preallocated file. A commit is one frame and one sync. Only in new
//! space does a commit now and then also write zeros ahead.
//!
//! The file has two copies of a `header`, then a `ring` that holds a stream of `frame`s. Positions
//! in the stream only rise, while its space is reused.
//!
//! Invariants:
//!
//! - **W1** At most one frame is not synced. So a bad frame is a torn write only if it is the last.
//! - **W2** Frames go only into space that both durable headers call spare. So either header works.
//! - **W3** A header is overwritten only while the other one is whole.
//! - **W4** After a failed write or sync, nothing is written.
//! - **W5** A frame's tag replaces the end mark, and is written last. So a log that ends in the
//!   mark has lost no synced frame, and a killed process always leaves such a log.
//!
//! Frames share sectors. So the disk must not, in a power cut, harm bytes that a write left equal.
//!
//! The header is rewritten only at start and stop, and when the ring grows or a purge frees a part.
//! That takes up to three syncs, and those of the next commits serve for it. A commit waits for further
//! syncs only if two rewrites meet, or if its frame does not fit.
//!
//! New space is zeroed ahead of the frames, so that a sync writes no metadata. The ring's spare space is
//! the reserve for a full disk. The crate `chunked-wal` appends to growing files, so it could not hold
//! such a reserve.

mod frame;
mod header;
mod medium;
mod recovery;
mod ring;
#[cfg(test)]
mod tests;

pub(crate) use frame::{Frame, HEAD_BYTES};
pub(crate) use medium::{Medium, Memory};
pub(crate) use recovery::{End, Recovered, Replay};
pub(crate) use ring::Stream;

use frame::ALIGN;
use header::Header;
use ring::Ring;
use std::io;
use std::sync::Arc;

/// Spare space that is zeroed at once.
const ZEROED_BYTES: u64 = 256 << 10;

/// The writing end.
pub(crate) struct Wal {
    stream: Arc<Stream>,
    /// Its `end` is ahead of the stored one.
    header: Header,
    /// The copy of the header that was whole at the start.
    whole_copy: u64,
    /// The header that is on its way to the disk. Frames follow the old one until it is there (W2).
    rewrite: Option<Rewrite>,
    /// Why nothing more is written.
    stopped: Option<String>,
    /// A frame that ends after this position zeroes more space.
    zeroed: u64,
    /// The highest offset zeroed since the start. New space is used in the order of its offsets, so
    /// all below has been written.
    zeroed_offset: u64,
}

struct Rewrite {
    ring: Ring,
    note: Vec<u8>,
    unsynced: Unsynced,
}

/// What the next sync makes durable.
#[derive(Clone, Copy)]
enum Unsynced {
    /// The new space. No header may name space that a crash could take back.
    Space,
    OtherCopy,
    /// It is written last (W3).
    WholeCopy,
}

impl Wal {
    /// Starts an empty log on an empty medium.
    pub(crate) fn create(medium: Arc<dyn Medium>, note: Vec<u8>) -> io::Result<Self> {
        let header = Header::new(note);
        let mut wal = Self::new(medium, header, 0);
        wal.grow(0)?;
        Ok(wal)
    }

    fn new(medium: Arc<dyn Medium>, header: Header, whole_copy: u64) -> Self {
        let stream = Arc::new(Stream::new(medium, header.ring.clone()));
        Self {
            stream,
            header,
            whole_copy,
            rewrite: None,
            stopped: None,
            zeroed: 0,
            zeroed_offset: 0,
        }
    }

    /// The position of the next frame.
    pub(crate) fn end(&self) -> u64 {
        self.header.end
    }

    /// What can be appended without growing.
    pub(crate) fn spare_bytes(&self) -> u64 {
        (self.header.ring.limit() - self.end()).saturating_sub(ALIGN as u64)
    }

    /// Writes a frame, which counts once [`Self::sync`] has returned. Returns its position.
    pub(crate) fn append(&mut self, frame: &mut Frame) -> io::Result<u64> {
        let (at, salt) = (self.end(), self.header.salt);
        let size = frame.seal(at, salt)?.len() as u64;
        if size > self.spare_bytes() {
            self.finish_rewrite()?;
        }
        if size > self.spare_bytes() {
            self.grow(size + ALIGN as u64)?;
        }
        let (tag, rest) = frame.ending_in(frame::end_mark(at + size, salt)).split_at(ALIGN);
        self.guarded(|wal| wal.stream.write(at + ALIGN as u64, rest))?;
        self.guarded(|wal| wal.stream.write(at, tag))?;
        self.header.end += size;
        if self.end() > self.zeroed {
            self.zero_ahead()?;
        }
        Ok(at)
    }

    /// The first write to an allocated block changes the file's metadata, which doubles the time of
    /// its sync. This makes one sync pay for the blocks of many frames.
    fn zero_ahead(&mut self) -> io::Result<()> {
        let after_mark = self.end() + ALIGN as u64;
        self.zeroed = after_mark + ZEROED_BYTES.min(self.spare_bytes());
        for part in self.header.ring.clone().locate(after_mark..self.zeroed) {
            if part.end > self.zeroed_offset {
                let new = part.start.max(self.zeroed_offset)..part.end;
                self.guarded(|wal| match wal.stream.medium.store_zeros(new) {
                    // A sparse copy on a full disk. The frame itself has fitted.
                    Err(cause) if cause.kind() == io::ErrorKind::StorageFull => Ok(()),
                    written => written,
                })?;
                self.zeroed_offset = part.end;
            }
        }
        Ok(())
    }

    /// Makes the last frame durable, and takes a rewrite of the header one step further.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.guarded(|wal| wal.stream.medium.sync())?;
        let Some(Rewrite { ring, note, unsynced }) = self.rewrite.take() else { return Ok(()) };
        match unsynced {
            Unsynced::Space => self.write_copy(ring, note, Unsynced::OtherCopy),
            Unsynced::OtherCopy => self.write_copy(ring, note, Unsynced::WholeCopy),
            Unsynced::WholeCopy => {
                self.stream.set_ring(ring.clone());
                self.header.ring = ring;
                self.header.note = note;
                Ok(())
            }
        }
    }

    /// Whether a growth or a checkpoint needs further syncs.
    pub(crate) fn is_rewriting(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Syncs until a growth or a checkpoint has taken effect.
    pub(crate) fn finish_rewrite(&mut self) -> io::Result<()> {
        while self.is_rewriting() {
            self.sync()?;
        }
        Ok(())
    }

    /// Adds at least `bytes` of spare space at once.
    pub(crate) fn grow(&mut self, bytes: u64) -> io::Result<()> {
        self.begin_growth(bytes)?;
        self.finish_rewrite()
    }

    /// Adds at least `bytes` of spare space within three syncs. A lack of disk space leaves the log
    /// usable.
    pub(crate) fn begin_growth(&mut self, bytes: u64) -> io::Result<()> {
        self.finish_rewrite()?;
        let mut ring = self.header.ring.clone();
        ring.grow(bytes);
        // Only the new part: a file system may want free space for all that is named.
        let added = self.header.ring.file_bytes()..ring.file_bytes();
        self.guarded(|wal| Ok(wal.stream.medium.allocate(added)))??;
        let note = self.header.note.clone();
        self.rewrite = Some(Rewrite { ring, note, unsynced: Unsynced::Space });
        Ok(())
    }

    /// Frees all before the frame at `start` within two syncs. `note` must replace what those
    /// frames said.
    pub(crate) fn begin_checkpoint(&mut self, start: u64, note: Vec<u8>) -> io::Result<()> {
        self.finish_rewrite()?;
        let mut ring = self.header.ring.clone();
        ring.free_before(start);
        self.write_copy(ring, note, Unsynced::OtherCopy)
    }

    /// Records the end, so that damage to the last frame cannot pass as a torn write.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        let written = self.record_end();
        self.stopped = Some("the Raft log is closed".to_owned());
        written
    }

    fn record_end(&mut self) -> io::Result<()> {
        self.finish_rewrite()?;
        self.write_copy(self.header.ring.clone(), self.header.note.clone(), Unsynced::OtherCopy)?;
        self.finish_rewrite()
    }

    /// All frames must be synced, because the copy says so.
    fn write_copy(&mut self, ring: Ring, note: Vec<u8>, unsynced: Unsynced) -> io::Result<()> {
        let is_last = matches!(unsynced, Unsynced::WholeCopy);
        let copy = if is_last { self.whole_copy } else { 1 - self.whole_copy };
        let header = Header { salt: self.header.salt, end: self.end(), ring, note };
        self.guarded(|wal| header.write(&*wal.stream.medium, copy))?;
        self.rewrite = Some(Rewrite { ring: header.ring, note: header.note, unsynced });
        Ok(())
    }

    fn guarded<T>(&mut self, write: impl FnOnce(&Self) -> io::Result<T>) -> io::Result<T> {
        if let Some(why) = &self.stopped {
            return Err(io::Error::other(why.clone()));
        }
        write(self)
            .inspect_err(|cause| self.stopped = Some(format!("an earlier write failed: {cause}")))
    }
}
