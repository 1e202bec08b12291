//! Killed processes, damaged files and unusual disks.

mod damage;
mod disks;
mod exec;
mod exec_job;
mod kill;
mod sweep;

use leasehold_harness::Server;

const LEASEHOLD: &str = env!("CARGO_BIN_EXE_leasehold");

fn server() -> Server {
    Server::builder(LEASEHOLD).start()
}
