//! The calls of Linux.

use rustix::process::Rlimit;
use std::ffi::CStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;

pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

pub(crate) fn avoid_huge_pages() {
    // A kernel that refuses has none.
    let _ = nix::sys::prctl::set_thp_disable(true);
}

pub(crate) fn name_process(name: &CStr) {
    // It fails only for a bad pointer.
    let _ = nix::sys::prctl::set_name(name);
}

pub(crate) fn leave_supplementary_groups() -> nix::Result<()> {
    nix::unistd::setgroups(&[])
}

/// The soft limit to ask for; `None` is unlimited.
pub(crate) fn descriptors_max(limit: &Rlimit) -> Option<u64> {
    limit.maximum
}
