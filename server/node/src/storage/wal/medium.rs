//! The storage under the write-ahead log. It is a file on a running node, memory while a new log is
//! built, and a simulated disk in the tests of crashes.

use crate::platform;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

pub(crate) trait Medium: Send + Sync {
    fn size(&self) -> io::Result<u64>;
    fn load(&self, at: u64, into: &mut [u8]) -> io::Result<()>;
    fn store(&self, at: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    /// Allocates disk blocks for the range `part`, extending the file if needed, so that other
    /// programs cannot take that space.
    fn allocate(&self, part: Range<u64>) -> io::Result<()>;

    /// Fills `part` with zeros, one page per write. A larger write would make the kernel cache the
    /// file in larger units, which makes later syncs slower.
    fn store_zeros(&self, part: Range<u64>) -> io::Result<()> {
        const PAGE: u64 = 4 << 10;
        (part.start / PAGE..part.end.div_ceil(PAGE)).try_for_each(|page| {
            let (from, to) = (part.start.max(page * PAGE), part.end.min((page + 1) * PAGE));
            self.store(from, &[0; PAGE as usize][..(to - from) as usize])
        })
    }
}

impl Medium for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn load(&self, at: u64, into: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(into, at)
    }

    fn store(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn allocate(&self, part: Range<u64>) -> io::Result<()> {
        let before = self.size()?;
        let allocated = match platform::preallocate(self, &part) {
            Err(Errno::OPNOTSUPP) => self.store_zeros(before.min(part.end)..part.end),
            other => other.map_err(Into::into),
        };
        // A failed allocation keeps the blocks that it has got, which may be all the free space of
        // the disk. Give them back by restoring the file's length.
        allocated.inspect_err(|_| drop(self.set_len(before)))
    }
}

/// A medium in memory, in which a new log is built before it is saved as a file.
#[derive(Default)]
pub(crate) struct Memory(pub(crate) Mutex<Vec<u8>>);

impl Memory {
    fn with(&self, at: u64, len: usize, act: impl FnOnce(&mut [u8])) -> io::Result<()> {
        let part = self.0.lock().get_mut(at as usize..at as usize + len).map(act);
        part.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl Medium for Memory {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> io::Result<()> {
        self.with(at, into.len(), |part| into.copy_from_slice(part))
    }

    fn store(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(at, bytes.len(), |part| part.copy_from_slice(bytes))
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, part: Range<u64>) -> io::Result<()> {
        let size = part.end.max(self.size()?);
        self.0.lock().resize(size as usize, 0);
        Ok(())
    }
}
