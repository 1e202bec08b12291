//! Helps a program to start a copy of itself, if it was started through the dynamic loader, as
//! `ld.so OPTIONS PROGRAM`.
//!
//! After such a start, `/proc/self/exe` is the loader and not the program. So whoever runs
//! `/proc/self/exe` must put [`words`] before the program's own arguments.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

/// The loader's options, followed by the program's path. Empty after an ordinary start.
///
/// The loader removes these words from the program's arguments, but `/proc/self/cmdline` still
/// lists them.
#[must_use]
pub fn words() -> Vec<OsString> {
    let line = std::fs::read("/proc/self/cmdline").unwrap_or_default();
    let all: Vec<_> = line.strip_suffix(&[0]).unwrap_or_default().split(|it| *it == 0).collect();
    let taken = all.len().saturating_sub(std::env::args_os().len());
    all.into_iter().skip(1).take(taken).map(|word| OsStr::from_bytes(word).into()).collect()
}
