//! A backend for the redb database that reads from a file, but keeps all writes in memory.
//!
//! It serves to inspect a database without changing its file, and to let redb go on working while
//! the disk is full.

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use std::collections::btree_map::{BTreeMap, Entry};
use std::fs::File;
use std::io;
use std::ops::{Bound, Range};
use std::os::unix::fs::FileExt;

const BLOCK: u64 = 4096;

type Block = Box<[u8; BLOCK as usize]>;

/// A view of a file that keeps all writes in memory. Reads return the file's content with these
/// writes applied.
#[derive(Debug)]
pub(crate) struct Overlay {
    file: File,
    state: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// How many bytes of the real file are still visible. Shrinking the overlay lowers this, so
    /// that the part that was cut off reads as zeros if the overlay grows again.
    file_len: u64,
    /// The blocks that have been written, by their offset divided by `BLOCK`.
    written: BTreeMap<u64, Block>,
}

impl Overlay {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        let state = Changes { len, file_len: len, written: BTreeMap::new() };
        Ok(Self { file, state: Mutex::new(state) })
    }

    fn load(&self, number: u64, file_len: u64) -> io::Result<Block> {
        let mut block = Box::new([0; BLOCK as usize]);
        let start = number * BLOCK;
        let there = file_len.saturating_sub(start).min(BLOCK);
        let there = usize::try_from(there).map_err(io::Error::other)?;
        self.file.read_exact_at(&mut block[..there], start)?;
        Ok(block)
    }
}

/// Splits the `len` bytes at `offset` by block. Each item has the block's number, the part's range
/// within that block, and its range within the caller's buffer.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = (u64, Range<usize>, Range<usize>)> {
    let end = offset + len as u64;
    (offset / BLOCK..end.div_ceil(BLOCK)).map(move |number| {
        let start = number * BLOCK;
        let from = offset.max(start);
        let to = end.min(start + BLOCK);
        let within = |base: u64| (from - base) as usize..(to - base) as usize;
        (number, within(start), within(offset))
    })
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.state.lock();
        if offset + out.len() as u64 > state.len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        for (number, of_block, of_range) in parts(offset, out.len()) {
            let target = &mut out[of_range];
            match state.written.get(&number) {
                Some(block) => target.copy_from_slice(&block[of_block]),
                None => target.copy_from_slice(&self.load(number, state.file_len)?[of_block]),
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.state.lock();
        if len < state.len {
            state.file_len = state.file_len.min(len);
            let cut = len.div_ceil(BLOCK);
            state.written.split_off(&cut);
            let within = usize::try_from(len % BLOCK).map_err(io::Error::other)?;
            if within > 0
                && let Some(block) = state.written.get_mut(&(len / BLOCK))
            {
                block[within..].fill(0);
            }
        }
        state.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.state.lock();
        let file_len = state.file_len;
        for (number, of_block, of_range) in parts(offset, data.len()) {
            let block = match state.written.entry(number) {
                Entry::Occupied(block) => block.into_mut(),
                Entry::Vacant(free) => free.insert(self.load(number, file_len)?),
            };
            block[of_block].copy_from_slice(&data[of_range]);
        }
        Ok(())
    }

    // No file lock is needed: nobody else sees this overlay, and the data directory is already
    // locked.
    fn try_lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, BackendError> {
        Ok(true)
    }

    fn unlock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
}
