//! A *frame* is the unit in which the write-ahead log is written, and holds the bytes of one
//! commit. Its *position* is its byte offset in the endless stream of all frames. Integers are
//! little-endian.
//!
//! ```text
//! tag     u64   the frame's position, xor the salt of the file
//! crc     u32   of the tag, the length and the body
//! length  u32   of the body
//! body          padded with zeros to a multiple of 8 bytes
//! ```
//!
//! The tag depends on the position, so an old frame in reused space is not taken for a new one. It
//! also depends on the random salt, so bytes that a client has chosen are not taken for a frame.
//!
//! An *end mark* follows the last frame. It is the bitwise complement of the tag with which the
//! next frame will overwrite it.

use std::io;

/// The size of a frame's head: its tag, checksum and length.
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

    /// The buffer to which the caller appends the frame's body. It already begins with room for the
    /// head.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.bytes[HEAD_BYTES..self.bytes.len() - self.padding]
    }

    /// Fills in the head for the position `at`, pads the frame, and returns its bytes.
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

    /// Appends the end mark `mark` to the frame after `seal`, and returns all the bytes to write.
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

/// The size of a frame without its padding, according to the length in `head`. `None` if `head`
/// does not begin with the tag for position `at`. The checksum is not verified.
pub(super) fn size(head: &[u8], at: u64, salt: u64) -> Option<usize> {
    let length = head.strip_prefix(&tag(at, salt))?.get(4..)?.first_chunk()?;
    Some(HEAD_BYTES + u32::from_le_bytes(*length) as usize)
}

/// The body of the frame at the start of `bytes`. `None` if the frame is incomplete, or has a wrong
/// tag or checksum.
pub(super) fn body(bytes: &[u8], at: u64, salt: u64) -> Option<&[u8]> {
    let frame = bytes.get(..size(bytes, at, salt)?)?;
    (frame[8..12] == checksum(frame)).then(|| &frame[HEAD_BYTES..])
}
