//! What differs between systems and builds: what `serve` can promise.

/// Says if this binary is unoptimised, so that nobody measures or deploys it by mistake, and what a
/// node lacks on other systems than Linux.
pub(crate) fn warn_of_limits() {
    if cfg!(debug_assertions) {
        tracing::warn!(
            "this is a development build, which is several times slower than a release build; to \
             measure or deploy Leasehold, build it with `cargo install --locked --path .`"
        );
    }
    if cfg!(any(not(target_os = "linux"), leasehold_portable)) {
        tracing::warn!(
            "the policy compiler's hard limits need Linux, so compiling an uploaded policy can \
             use up this machine's memory"
        );
    }
}
