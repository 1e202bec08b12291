//! Leaves the place and the text of a panic in memory, where the host looks after a trap.
//!
//! A policy imports no function, so it has no other way to say anything before it ends.

use std::fmt::{self, Write};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

/// The host searches aligned words for the mark, and reads the text up to a zero.
#[repr(C)]
struct Record {
    mark: AtomicU64,
    text: [AtomicU8; 512],
}

static RECORD: Record = Record { mark: AtomicU64::new(0), text: [const { AtomicU8::new(0) }; 512] };

/// The bytes that are written.
struct Writer(usize);

impl Write for Writer {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            RECORD.text.get(self.0).ok_or(fmt::Error)?.store(byte, Relaxed);
            self.0 += 1;
        }
        Ok(())
    }
}

/// Called at the start of each export.
pub fn keep_text() {
    std::panic::set_hook(Box::new(|panic| {
        let text = panic.payload_as_str().unwrap_or_default();
        if let Some(place) = panic.location() {
            let _ = write!(Writer(0), "{}:{}: {text}", place.file(), place.line());
        }
        RECORD.mark.store(u64::from_le_bytes(*b"\xffpanic:\xff"), Relaxed);
        // Nothing in the module reads it, so the compiler would drop it.
        std::hint::black_box(&RECORD);
    }));
}
