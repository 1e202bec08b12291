//! What every Unix offers.

use rustix::process::Rlimit;
use std::ffi::CStr;
use std::io;
use std::os::unix::net::SocketAddr;

/// What macOS grants to any process. It reports no hard limit, but does not honour an unlimited
/// soft one.
const OPEN_MAX: u64 = 10_240;

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "NOTIFY_SOCKET names an abstract Unix socket, which needs Linux",
    ))
}

/// macOS has no transparent huge pages.
pub(crate) fn avoid_huge_pages() {}

/// Only on Linux does a node start anew, and so lose its name.
pub(crate) fn name_process(_name: &CStr) {}

/// On macOS a directory service decides on the groups.
pub(crate) fn leave_supplementary_groups() -> nix::Result<()> {
    Ok(())
}

/// The soft limit to ask for, which is never below the present one; `None` is unlimited.
pub(crate) fn descriptors_max(limit: &Rlimit) -> Option<u64> {
    limit.maximum.or(limit.current.map(|current| current.max(OPEN_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_hard_limit_the_soft_one_rises_to_open_max_and_never_falls() {
        let raised = |current, maximum| descriptors_max(&Rlimit { current, maximum });
        assert_eq!(raised(Some(256), None), Some(OPEN_MAX));
        assert_eq!(raised(Some(50_000), None), Some(50_000));
        assert_eq!(raised(None, None), None);
        assert_eq!(raised(Some(256), Some(1_024)), Some(1_024));
    }
}
