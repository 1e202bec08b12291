//! What differs between systems: two options of TCP sockets.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
mod portable;

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use linux::{limit_unsent, set_user_timeout};
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) use portable::{limit_unsent, set_user_timeout};
