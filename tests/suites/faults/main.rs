//! Killed processes, damaged files and unusual disks.

mod damage;
mod disks;
mod exec;
mod exec_job;
mod kill;
mod sweep;

use leasehold_harness::{Server, leasehold_bin};

fn server() -> Server {
    Server::builder(leasehold_bin()).start()
}
