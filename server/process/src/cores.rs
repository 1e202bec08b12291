//! Finds out whether the process may use all of the machine's processor cores. A node busy-polls
//! between commits only if it may, because polling would use up a CPU quota.

use nix::unistd::{SysconfVar, sysconf};
use std::thread::available_parallelism;

/// Whether the machine has several cores, and neither a quota nor an affinity keeps the process from
/// using all of them.
#[must_use]
pub fn are_several_without_limit() -> bool {
    let usable = available_parallelism().map_or(1, usize::from);
    let online = sysconf(SysconfVar::_NPROCESSORS_ONLN).ok().flatten();
    usable > 1 && online.is_some_and(|online| usize::try_from(online) == Ok(usable))
}
