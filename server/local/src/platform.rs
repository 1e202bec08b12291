//! The one difference between systems in this crate: whether the demo can keep the ports of its
//! nodes reserved.

/// Whether a server can listen on a port to which an idle socket is bound with `SO_REUSEADDR`. The
/// demo relies on that only on Linux, and elsewhere closes the socket before the node starts.
pub(crate) const CAN_RESERVE_PORTS: bool = cfg!(all(target_os = "linux", not(leasehold_portable)));
