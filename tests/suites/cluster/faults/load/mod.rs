//! The callers of a trial. Every response goes into the history.
//!
//! Each draws its requests (`caller`). Most speak plain HTTP (`worker`): they ask in good and bad
//! manners (`acquire`), and then use what they got (`hold`). The others use the Rust client
//! (`library`), and some share one (`combining`). Two more only read (`readers`).

mod acquire;
mod caller;
pub(super) mod combining;
mod hold;
mod library;
pub(super) mod readers;
mod worker;

use std::thread::{Scope, ScopedJoinHandle};

use leasehold_harness::Random;

use super::scene::Scene;
use super::workload::Feature;
use caller::Caller;
use worker::Worker;

/// Enough to keep a queue at most of the locks.
const COMPETING: usize = 16;
/// These come on top with [`Feature::RustClient`].
const WITH_LIBRARY: usize = 4;
/// These come on top with [`Feature::SteadyWrites`]. About as many entries are then in flight
/// between distant nodes.
const STEADY: usize = 16;
/// So do these. They are enough to keep one lock passing from hand to hand.
const HOT: usize = 8;

/// Starts the callers that take locks. They end with the trial.
pub(super) fn start<'a>(
    scope: &'a Scope<'a, '_>,
    scene: &'a Scene,
    random: &mut Random,
) -> Vec<ScopedJoinHandle<'a, ()>> {
    let mut threads = Vec::new();
    let mut add = |count: usize, work: fn(Caller<'a>)| {
        for _ in 0..count {
            let caller = Caller::new(scene, threads.len(), random.fork());
            threads.push(scope.spawn(move || work(caller)));
        }
    };
    add(COMPETING, |caller| Worker::new(caller).compete());
    if scene.workload.has(Feature::RustClient) {
        add(WITH_LIBRARY, library::compete);
    }
    if scene.workload.has(Feature::SteadyWrites) {
        add(STEADY, |caller| Worker::new(caller).write_steadily(Caller::draw_own));
        add(HOT, |caller| Worker::new(caller).write_steadily(Caller::draw_hot));
    }
    threads
}
