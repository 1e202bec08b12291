//! Selects the implementation of two TCP socket options that only Linux has: a limit on unsent
//! bytes, and a timeout for unacknowledged data. On other systems both functions do nothing. `--cfg
//! leasehold_portable` builds that variant on Linux too.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
mod portable;

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use linux::{limit_unsent, set_user_timeout};
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) use portable::{limit_unsent, set_user_timeout};
