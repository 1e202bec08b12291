//! Programs that were started as `ld.so OPTIONS PROGRAM`, whose `/proc/self/exe` is the loader.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

/// The loader's options and then the program's path; empty after an ordinary start. The kernel
/// still lists the words that the loader took from the arguments.
#[must_use]
pub fn words() -> Vec<OsString> {
    let line = std::fs::read("/proc/self/cmdline").unwrap_or_default();
    let all: Vec<_> = line.strip_suffix(&[0]).unwrap_or_default().split(|it| *it == 0).collect();
    let taken = all.len().saturating_sub(std::env::args_os().len());
    all.into_iter().skip(1).take(taken).map(|word| OsStr::from_bytes(word).into()).collect()
}
