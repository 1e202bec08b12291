//! What differs between systems: what `serve` can promise.

/// Says what a node lacks on other systems than Linux.
pub(crate) fn warn_of_missing_limits() {
    if cfg!(any(not(target_os = "linux"), leasehold_portable)) {
        tracing::warn!(
            "the policy compiler's hard limits need Linux, so compiling an uploaded policy can \
             use up this machine's memory"
        );
    }
}
