//! Delays and drops the packets that a node of a [`Network`] sends to the other nodes.

use std::cell::Cell;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::Network;
use crate::cluster::compile;

/// That of Ethernet.
const MTU: usize = 1_500;

/// The way out of one node. It ends on drop.
#[derive(Debug)]
pub struct Uplink {
    process: Child,
    round_trip: Cell<Duration>,
    loss_percent: Cell<u8>,
    bytes_max: Cell<usize>,
}

impl Uplink {
    /// Builds its program in `dir`, and routes the node's packets through it.
    pub fn of(network: &Network, id: u64, dir: &Path) -> Self {
        let program = dir.join(format!("uplink-{id}"));
        compile(include_str!("uplink.c"), &program, &[]);
        network.route_through_tun(id, "uplink");
        let enter = network.inside(id);
        let started =
            Command::new(&enter[0]).args(&enter[1..]).arg(program).stdin(Stdio::piped()).spawn();
        Self {
            process: started.expect("`ip` of iproute2 runs"),
            round_trip: Cell::default(),
            loss_percent: Cell::default(),
            bytes_max: Cell::new(MTU),
        }
    }

    /// Delays each packet by half of this, and by up to a quarter more as jitter.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.round_trip.set(round_trip);
        self.apply(false);
    }

    /// Drops packets at random.
    pub fn lose(&self, percent: u8) {
        self.loss_percent.set(percent);
        self.apply(false);
    }

    /// Drops longer packets without an ICMP message.
    pub fn drop_above(&self, bytes: usize) {
        self.bytes_max.set(bytes);
        self.apply(false);
    }

    /// Silences all open connections for good.
    pub fn forget_connections(&self) {
        self.apply(true);
    }

    /// The distance stays.
    pub fn heal(&self) {
        self.lose(0);
        self.drop_above(MTU);
    }

    fn apply(&self, forgets: bool) {
        let delay_us = self.round_trip.get().as_micros() / 2;
        let jitter_us = delay_us / 2;
        let (loss, bytes_max) = (self.loss_percent.get(), self.bytes_max.get());
        let line = format!("{delay_us} {jitter_us} {loss} {bytes_max} {}\n", u8::from(forgets));
        let mut input = self.process.stdin.as_ref().expect("it has an input");
        input.write_all(line.as_bytes()).expect("the uplink runs");
    }
}

impl Drop for Uplink {
    fn drop(&mut self) {
        // This closes its input first, which ends it.
        let _ = self.process.wait();
    }
}
