//! What differs between systems: abstract sockets, huge pages, groups and the limit of descriptors.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
mod portable;

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use linux::{
    abstract_address, avoid_huge_pages, descriptors_max, leave_supplementary_groups, name_process,
};
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) use portable::{
    abstract_address, avoid_huge_pages, descriptors_max, leave_supplementary_groups, name_process,
};
