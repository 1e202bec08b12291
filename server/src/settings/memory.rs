//! The memory limit, and the defaults that follow from it.

use leasehold_node::MemoryMeter;
use leasehold_process::memory::{self, Group};

/// A busy node needs most of this without any lock.
pub(super) const LIMIT_BYTES_MIN: u64 = 64 << 20;
/// Up to this limit, the allocator's reserves would take a large part of the room for locks.
const SMALL_LIMIT_BYTES_MAX: u64 = 256 << 20;
/// So connections take at most half of the limit, and 1 GiB has the full number of them.
const LIMIT_BYTES_PER_CONNECTION: u64 = 64 << 10;

#[derive(Debug)]
pub(super) enum MemoryLimit {
    /// For all processes of the control group together.
    OfGroup(Group),
    /// The machine's memory, for this process alone. A virtual machine can gain more while it runs.
    OfMachine,
    /// So many bytes for this process alone.
    Given(u64),
}

impl MemoryLimit {
    /// The limit of the control group or the memory of the machine, whichever is lower.
    pub(super) fn detect() -> Option<Self> {
        let group = Group::tightest().map(Self::OfGroup);
        let machine = memory::of_machine().map(|_bytes| Self::OfMachine);
        group.into_iter().chain(machine).min_by_key(Self::limit)
    }
}

impl MemoryMeter for MemoryLimit {
    fn limit(&self) -> Option<u64> {
        match self {
            Self::OfGroup(group) => group.limit(),
            Self::OfMachine => memory::of_machine(),
            Self::Given(bytes) => Some(*bytes),
        }
    }

    fn used(&self, sockets: u64) -> Option<u64> {
        match self {
            Self::OfGroup(group) if let Some(bytes) = group.used(sockets) => Some(bytes),
            // Under gVisor a group has a limit, but does not tell its use.
            _ => memory::used_by_process(sockets),
        }
    }
}

/// Under a small limit, starts the program anew with an allocator that keeps less memory. That must
/// happen before the settings are read, so `memory_max_bytes` has no part in it.
pub fn fit_allocator_to_limit() {
    let limit = MemoryLimit::detect().and_then(|it| it.limit());
    if limit.is_some_and(|bytes| bytes <= SMALL_LIMIT_BYTES_MAX) {
        memory::restart_with_thrifty_allocator(leasehold_util::loader::words());
    }
}

/// The default of `connections_max`.
pub(super) fn connections_within(limit: Option<u64>) -> usize {
    let most = leasehold_http::Settings::default().connections_max;
    limit.map_or(most, |limit| most.min((limit / LIMIT_BYTES_PER_CONNECTION) as usize))
}
