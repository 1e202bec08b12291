//! What differs between systems: what `serve` and `demo` can promise.

/// Whether a server can listen on a port that an idle socket has bound with `SO_REUSEADDR`.
pub(crate) const CAN_RESERVE_PORTS: bool = cfg!(all(target_os = "linux", not(leasehold_portable)));

/// Says what a node lacks on other systems than Linux.
pub(crate) fn warn_of_missing_limits() {
    if cfg!(any(not(target_os = "linux"), leasehold_portable)) {
        tracing::warn!(
            "the policy compiler's hard limits need Linux, so compiling an uploaded policy can \
             use up this machine's memory"
        );
    }
}
