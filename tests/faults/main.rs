//! Single-node faults: killed processes and damaged files.

mod damage;
mod exec;
mod exec_job;
mod kill;

use leasehold_harness::Server;

const LEASEHOLD: &str = env!("CARGO_BIN_EXE_leasehold");

fn server() -> Server {
    Server::builder(LEASEHOLD).start()
}
