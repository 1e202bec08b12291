//! One commit in the stream. Integers are little-endian.
//!
//! ```text
//! tag     u64   the frame's position, xor the salt of the file
//! crc     u32   of the tag, the length and the body
//! length  u32   of the body
//! body          padded with zeros to a multiple of 8 bytes
//! ```
//!
//! The tag tells a frame from an older one in reused space, and from bytes that a client chose.
//!
//! An *end mark* follows the last frame: the complement of the tag that will replace it.

use std::io;

/// The bytes before the body.
pub(crate) const HEAD_BYTES: usize = 16;
pub(super) const ALIGN: usize = 8;

/// A frame that is being filled.
pub(crate) struct Frame {
    bytes: Vec<u8>,
    padding: usize,
}

impl Frame {
    pub(crate) fn new() -> Self {
        let mut bytes = Vec::with_capacity(4 << 10);
        bytes.resize(HEAD_BYTES, 0);
        Self { bytes, padding: 0 }
    }

    /// Append the body to this.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.bytes[HEAD_BYTES..self.bytes.len() - self.padding]
    }

    pub(super) fn seal(&mut self, at: u64, salt: u64) -> io::Result<&[u8]> {
        let length = u32::try_from(self.body().len()).map_err(io::Error::other)?;
        self.bytes[..8].copy_from_slice(&tag(at, salt));
        self.bytes[12..16].copy_from_slice(&length.to_le_bytes());
        let crc = checksum(&self.bytes);
        self.bytes[8..12].copy_from_slice(&crc);
        self.padding = self.bytes.len().next_multiple_of(ALIGN) - self.bytes.len();
        self.bytes.resize(self.bytes.len() + self.padding, 0);
        Ok(&self.bytes)
    }

    /// The sealed frame, followed by `mark`.
    pub(super) fn ending_in(&mut self, mark: [u8; ALIGN]) -> &[u8] {
        self.padding += ALIGN;
        self.bytes.extend_from_slice(&mark);
        &self.bytes
    }
}

pub(super) fn end_mark(at: u64, salt: u64) -> [u8; ALIGN] {
    tag(at, !salt)
}

pub(super) fn tag(at: u64, salt: u64) -> [u8; ALIGN] {
    (at ^ salt).to_le_bytes()
}

fn checksum(frame: &[u8]) -> [u8; 4] {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&frame[..8]);
    crc.update(&frame[12..]);
    crc.finalize().to_le_bytes()
}

/// The size without padding that a head claims, if it has the tag of this position.
pub(super) fn size(head: &[u8], at: u64, salt: u64) -> Option<usize> {
    let length = head.strip_prefix(&tag(at, salt))?.get(4..)?.first_chunk()?;
    Some(HEAD_BYTES + u32::from_le_bytes(*length) as usize)
}

/// The body of the frame that `bytes` begin with, if it is whole.
pub(super) fn body(bytes: &[u8], at: u64, salt: u64) -> Option<&[u8]> {
    let frame = bytes.get(..size(bytes, at, salt)?)?;
    (frame[8..12] == checksum(frame)).then(|| &frame[HEAD_BYTES..])
}
