//! Warns at the start of a node if its build or its operating system is not fit for production.

/// Warns if this binary is unoptimised, so that nobody measures or deploys it by mistake. On other
/// systems than Linux, it also warns that the policy compiler has no memory limit.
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
