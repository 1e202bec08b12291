//! A write-ahead log in one preallocated file. A commit writes one frame and syncs once.
//!
//! The file has two copies of a `header`, followed by a `ring` that holds a stream of `frame`s. A
//! *position* is a byte count in that stream. Positions only rise, while the space in the file is
//! reused. A frame begins with a *tag*, 8 bytes that are derived from its position.
//!
//! Invariants:
//!
//! - **W1** At most one frame is not synced. So only the last frame can be torn by a power cut, and
//!   a bad frame before it is damage.
//! - **W2** Frames are written only into space that is free according to both copies of the header.
//!   So a restart finds every frame, whichever copy it reads.
//! - **W3** One copy of the header is overwritten only while the other is intact and synced. So a
//!   power cut never destroys both.
//! - **W4** After a failed write or sync, nothing is written, because the content of the file is
//!   unknown.
//! - **W5** An *end mark* of 8 bytes follows the last frame. The next frame's tag overwrites that
//!   mark, and is written after the rest of the frame. So a log that ends in the mark has lost no
//!   synced frame, and a killed process always leaves such a log.
//!
//! Frames share sectors. So a power cut during a write must not harm the bytes of a sector that the
//! write did not change.
//!
//! The header is rewritten only at start and stop, when the ring grows, and at a *checkpoint*,
//! which frees the oldest frames after Raft has purged their entries. The header then keeps a
//! *note*, the caller's summary of those frames. A rewrite takes up to three syncs, for which it
//! uses the syncs of the next commits. A commit waits for extra syncs only if two rewrites overlap,
//! or if its frame does not fit.
//!
//! Now and then a commit also fills new space ahead with zeros, so that later syncs write no
//! metadata of the file. The ring's spare space is the reserve for a full disk. The crate
//! `chunked-wal` appends to growing files, so it could not hold such a reserve.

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

/// How much spare space `zero_ahead` fills with zeros at a time.
const ZEROED_BYTES: u64 = 256 << 10;

/// A write-ahead log that is open for writing.
pub(crate) struct Wal {
    stream: Arc<Stream>,
    /// The header in force. Its `end` moves with every frame, so it is ahead of the `end` on disk.
    header: Header,
    /// Which copy of the header, 0 or 1, was found intact at the start. A rewrite overwrites it
    /// last, because the other copy may be damaged (W3).
    whole_copy: u64,
    /// A new header that is not yet durable in both copies. Until it is, frames are placed
    /// according to the old header (W2).
    rewrite: Option<Rewrite>,
    /// Set after a failure (W4) or the close. Every later write fails with this reason.
    stopped: Option<String>,
    /// The position up to which space has been zeroed. A frame that ends beyond it triggers the
    /// next `zero_ahead`.
    zeroed: u64,
    /// The highest file offset that this process has zeroed. New space is used in the order of its
    /// offsets, so all blocks below have been written once, and need no zeros when they are reused.
    zeroed_offset: u64,
    /// Whether a frame has been written since the last sync. Only assertions read this.
    has_unsynced_frame: bool,
}

struct Rewrite {
    ring: Ring,
    note: Vec<u8>,
    unsynced: Unsynced,
}

/// The step of a header rewrite that has been written, and that the next sync makes durable.
#[derive(Clone, Copy)]
enum Unsynced {
    /// The newly allocated space. It is synced before any header refers to it, or a crash could
    /// leave a header that describes a longer file than exists.
    Space,
    /// The copy of the header that is not `whole_copy`.
    OtherCopy,
    /// The copy of the header that was intact at the start. It is overwritten last, once the other
    /// copy is durable (W3).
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
            has_unsynced_frame: false,
        }
    }

    /// The position of the next frame.
    pub(crate) fn end(&self) -> u64 {
        self.header.end
    }

    /// Whether every frame that was appended has been synced.
    pub(crate) fn is_synced(&self) -> bool {
        !self.has_unsynced_frame
    }

    /// How many bytes of frames fit without growing the file. Room for the end mark is left out.
    pub(crate) fn spare_bytes(&self) -> u64 {
        (self.header.ring.limit() - self.end()).saturating_sub(ALIGN as u64)
    }

    /// Writes a frame, growing the file if needed, and returns its position. The frame is durable
    /// only once [`Self::sync`] has returned.
    pub(crate) fn append(&mut self, frame: &mut Frame) -> io::Result<u64> {
        debug_assert!(
            self.is_synced() || self.stopped.is_some(),
            "W1: a frame is written only after the previous one is synced"
        );
        let (at, salt) = (self.end(), self.header.salt);
        let size = frame.seal(at, salt)?.len() as u64;
        if size > self.spare_bytes() {
            self.finish_rewrite()?;
        }
        if size > self.spare_bytes() {
            self.grow(size + ALIGN as u64)?;
        }
        debug_assert!(
            self.both_headers_have_room(at + size + ALIGN as u64),
            "W2: a frame and its end mark go only into space that both headers describe"
        );
        // The tag overwrites the old end mark, so it is written last. A process that is killed
        // between the two writes leaves a log that still ends in that mark (W5).
        let (tag, rest) = frame.ending_in(frame::end_mark(at + size, salt)).split_at(ALIGN);
        self.guarded(|wal| wal.stream.write(at + ALIGN as u64, rest))?;
        self.guarded(|wal| wal.stream.write(at, tag))?;
        self.header.end += size;
        self.has_unsynced_frame = true;
        if self.end() > self.zeroed {
            self.zero_ahead()?;
        }
        Ok(at)
    }

    /// Whether the ring reaches the position `end`, both in the header in force and in the one that
    /// is being written, if any.
    fn both_headers_have_room(&self, end: u64) -> bool {
        end <= self.header.ring.limit()
            && self.rewrite.as_ref().is_none_or(|rewrite| end <= rewrite.ring.limit())
    }

    /// Fills the spare space after the last frame with zeros, unless it has been written before.
    ///
    /// The first write to a preallocated block changes the file's metadata, which doubles the time
    /// of the sync. Zeroing many blocks at once makes one sync slow instead of all.
    fn zero_ahead(&mut self) -> io::Result<()> {
        let after_mark = self.end() + ALIGN as u64;
        self.zeroed = after_mark + ZEROED_BYTES.min(self.spare_bytes());
        for part in self.header.ring.clone().locate(after_mark..self.zeroed) {
            if part.end > self.zeroed_offset {
                let new = part.start.max(self.zeroed_offset)..part.end;
                self.guarded(|wal| match wal.stream.medium.store_zeros(new) {
                    // The file is a sparse copy, and the disk is full. That is no reason to fail:
                    // the frame itself has been written, and the zeros are only an optimisation.
                    Err(cause) if cause.kind() == io::ErrorKind::StorageFull => Ok(()),
                    written => written,
                })?;
                self.zeroed_offset = part.end;
            }
        }
        Ok(())
    }

    /// Makes the last frame durable. If the header is being rewritten, this also completes one step
    /// of the rewrite and begins the next.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.guarded(|wal| wal.stream.medium.sync())?;
        self.has_unsynced_frame = false;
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

    /// Whether a growth or a checkpoint has begun, and needs further syncs to take effect.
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

    /// Adds at least `bytes` of spare space, and syncs until that space can be used.
    pub(crate) fn grow(&mut self, bytes: u64) -> io::Result<()> {
        self.begin_growth(bytes)?;
        self.finish_rewrite()
    }

    /// Begins to add at least `bytes` of spare space, which can be used after three more syncs. If
    /// the disk lacks the space, this fails, but the log stays usable.
    pub(crate) fn begin_growth(&mut self, bytes: u64) -> io::Result<()> {
        self.finish_rewrite()?;
        let mut ring = self.header.ring.clone();
        ring.grow(bytes);
        // Allocate only the added part. Some file systems demand free space for the whole range,
        // even where it is allocated already.
        let added = self.header.ring.file_bytes()..ring.file_bytes();
        self.guarded(|wal| Ok(wal.stream.medium.allocate(added)))??;
        let note = self.header.note.clone();
        self.rewrite = Some(Rewrite { ring, note, unsynced: Unsynced::Space });
        Ok(())
    }

    /// Begins to free the space before the frame at `start`, which can be reused after two more
    /// syncs.
    ///
    /// `note` is stored in the header, and a restart reads it instead of the freed frames. So it
    /// must restate all of their content that is still needed.
    pub(crate) fn begin_checkpoint(&mut self, start: u64, note: Vec<u8>) -> io::Result<()> {
        self.finish_rewrite()?;
        let mut ring = self.header.ring.clone();
        ring.free_before(start);
        self.write_copy(ring, note, Unsynced::OtherCopy)
    }

    /// Stores the position of the log's end in the header, and refuses further writes.
    ///
    /// The next start then knows that the last frame was synced. If that frame is bad, it reports
    /// damage instead of dropping the frame as a torn write.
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

    /// Writes the copy of the header that `unsynced` names, without a sync.
    ///
    /// All frames must be synced before, because the header declares everything before its `end` to
    /// be durable.
    fn write_copy(&mut self, ring: Ring, note: Vec<u8>, unsynced: Unsynced) -> io::Result<()> {
        debug_assert!(
            self.is_synced() || self.stopped.is_some(),
            "a header declares only synced frames to be durable"
        );
        debug_assert!(
            !self.is_rewriting(),
            "W3: a copy of the header is overwritten only while the other one is synced"
        );
        let is_last = matches!(unsynced, Unsynced::WholeCopy);
        let copy = if is_last { self.whole_copy } else { 1 - self.whole_copy };
        let header = Header { salt: self.header.salt, end: self.end(), ring, note };
        self.guarded(|wal| header.write(&*wal.stream.medium, copy))?;
        self.rewrite = Some(Rewrite { ring: header.ring, note: header.note, unsynced });
        Ok(())
    }

    /// Runs `write` unless the log has stopped, and stops the log if `write` fails (W4).
    fn guarded<T>(&mut self, write: impl FnOnce(&Self) -> io::Result<T>) -> io::Result<T> {
        if let Some(why) = &self.stopped {
            return Err(io::Error::other(why.clone()));
        }
        write(self)
            .inspect_err(|cause| self.stopped = Some(format!("an earlier write failed: {cause}")))
    }
}
