//! Reports a panic's file, line and message to the host, which is the Leasehold process that runs
//! the policy.
//!
//! A policy imports no function, so it cannot call the host. Instead, a panic hook writes the text
//! into a static record that begins with a marker. When the policy then traps, the host searches
//! its memory for that marker.

use std::fmt::{self, Write};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

/// The host searches for `mark` at addresses that are multiples of 8, and reads `text` up to a zero
/// byte. The mark is set only at a panic, so that the host finds nothing after another trap.
#[repr(C)]
struct Record {
    mark: AtomicU64,
    text: [AtomicU8; 512],
}

static RECORD: Record = Record { mark: AtomicU64::new(0), text: [const { AtomicU8::new(0) }; 512] };

/// Writes into `RECORD.text`, and holds the number of bytes written so far.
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

/// Installs the panic hook. Each exported function must call this first, because every call starts
/// with fresh memory.
pub fn keep_text() {
    std::panic::set_hook(Box::new(|panic| {
        let text = panic.payload_as_str().unwrap_or_default();
        if let Some(place) = panic.location() {
            let _ = write!(Writer(0), "{}:{}: {text}", place.file(), place.line());
        }
        RECORD.mark.store(u64::from_le_bytes(*b"\xffpanic:\xff"), Relaxed);
        // Nothing in the policy reads the record, so the optimiser would otherwise remove the
        // writes.
        std::hint::black_box(&RECORD);
    }));
}
