//! What differs between systems: whether the demo can keep its ports reserved.

/// Whether a server can listen on a port that an idle socket has bound with `SO_REUSEADDR`.
pub(crate) const CAN_RESERVE_PORTS: bool = cfg!(all(target_os = "linux", not(leasehold_portable)));
