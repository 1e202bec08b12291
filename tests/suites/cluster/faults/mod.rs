//! Faults under load. Clients compete for locks and a watcher follows them (`load`) while a fault
//! repeats (`trial`). Then the cluster is healed and checked (`verdict`).
//!
//! `LEASEHOLD_FAULT_SECONDS` sets how long a trial repeats its fault, `LEASEHOLD_FAULT_SEEDS` the
//! number of trials per fault, and `LEASEHOLD_SEED` the first seed.

mod chaos;
mod clocks;
mod disks;
mod feed;
mod frozen;
mod hold_target;
mod jobs;
mod killed;
mod load;
mod members;
mod oracle;
mod partitions;
mod rules;
mod scene;
mod small_history;
mod trial;
mod verdict;
mod workload;

pub(crate) use verdict::records;
