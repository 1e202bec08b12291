//! A private network: one namespace per node, with a veth pair to every other node and to the test.
//!
//! A link can be cut in either direction. Its frames then go to an unused MAC address, so nodes
//! notice the cut only through timeouts. A firewall rule instead blocks the connections of one direction.

use crate::firewall::{Block, Port};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};

/// The id of the test process, above all node ids.
const TEST: u64 = 254;
/// An unused MAC address.
const UNUSED_MAC: &str = "02:ff:ff:ff:ff:ff";
/// The HTTP port and the peer port. Each node has its own IP address.
const PORTS: (u16, u16) = (7070, 7071);

/// Namespaces and links, removed on drop. Drop the nodes first.
#[derive(Debug)]
pub struct Network {
    name: String,
    /// Selects the subnet. Concurrent tests have different numbers.
    number: u32,
    size: u64,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// The arguments of each call of `block` that is in force.
    rules: Mutex<Vec<(u64, u64, Block)>>,
}

impl Network {
    /// Stands for the test process in [`Self::block`].
    pub const CLIENTS: u64 = TEST;

    /// Links the nodes `1..=size`.
    #[track_caller]
    pub fn between(size: u64) -> Self {
        assert!(
            rustix::process::geteuid().is_root(),
            "this test makes network namespaces, for which it needs to run as root"
        );
        static MADE: AtomicU32 = AtomicU32::new(0);
        let (process, nth) = (std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let name = format!("lh{process}t{}", nth % 100);
        let number = process.wrapping_add(nth << 10);
        let network = Self { name, number, size, cut: Mutex::default(), rules: Mutex::default() };
        let named = |id| run(&["netns", "add", &network.namespace(id)], "");
        let made = network.ids().try_for_each(named).and_then(|()| network.wire());
        made.unwrap_or_else(|stderr| panic!("the network cannot be set up: {stderr}"));
        network
    }

    /// The node ids.
    pub fn ids(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.size
    }

    /// The address of a node.
    pub fn address(&self, id: u64) -> Ipv4Addr {
        let [.., high, low] = self.number.to_be_bytes();
        Ipv4Addr::new(10, 64 + high % 128, low, u8::try_from(id).expect("few nodes"))
    }

    /// A node's value for `--listen`.
    pub fn listen(&self, id: u64) -> String {
        format!("{}:{}", self.address(id), PORTS.0)
    }

    /// A node's entry in `--peers`.
    pub fn peer(&self, id: u64) -> String {
        format!("{}:{}", self.address(id), PORTS.1)
    }

    /// The command prefix that enters a node's namespace.
    pub fn inside(&self, id: u64) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(id)].map(str::to_owned).to_vec()
    }

    /// Drops all packets in one direction.
    #[track_caller]
    pub fn cut(&self, from: u64, to: u64) {
        self.neighbour(from, to, UNUSED_MAC);
        self.cuts().insert((from, to));
    }

    /// Undoes `cut`.
    #[track_caller]
    pub fn mend(&self, from: u64, to: u64) {
        self.neighbour(from, to, &mac(to, from));
        self.cuts().remove(&(from, to));
    }

    /// Cuts a node off from all others, in both directions. The test still reaches it.
    #[track_caller]
    pub fn isolate(&self, id: u64) {
        for other in self.ids().filter(|other| *other != id) {
            self.cut(id, other);
            self.cut(other, id);
        }
    }

    /// Adds a rule to the firewall of `to` for the calls of `from`, which may be [`Self::CLIENTS`].
    #[track_caller]
    pub fn block(&self, from: u64, to: u64, block: Block) {
        let port = match block.port {
            Port::Http => PORTS.0,
            Port::Peer => PORTS.1,
        };
        self.nft(to, &block.script(self.address(from), port));
        self.rules.lock().expect("no test thread panicked").push((from, to, block));
    }

    #[track_caller]
    fn nft(&self, id: u64, script: &str) {
        let result = run(&["netns", "exec", &self.namespace(id), "nft", "-f", "-"], script);
        result.unwrap_or_else(|stderr| panic!("the firewall of node {id}: {stderr}"));
    }

    /// Undoes all cuts and firewall rules.
    #[track_caller]
    pub fn heal(&self) {
        self.heal_except(&BTreeSet::new());
    }

    /// Undoes the cuts and firewall rules of each link that leads to none of the `broken` nodes.
    #[track_caller]
    pub fn heal_except(&self, broken: &BTreeSet<u64>) {
        let stays = |from, to| broken.contains(&from) || broken.contains(&to);
        let rules = std::mem::take(&mut *self.rules.lock().expect("no test thread panicked"));
        let walled: BTreeSet<u64> = rules.iter().map(|(_, to, _)| *to).collect();
        for id in walled {
            self.nft(id, "flush ruleset\n");
        }
        for (from, to, block) in rules {
            if stays(from, to) {
                self.block(from, to, block);
            }
        }
        let cut: Vec<_> = self.cuts().iter().copied().collect();
        for (from, to) in cut {
            if !stays(from, to) {
                self.mend(from, to);
            }
        }
    }

    /// Routes what a node sends to the other nodes into a new TUN device.
    #[track_caller]
    pub(crate) fn route_through_tun(&self, id: u64, device: &str) {
        let mut lines = format!("tuntap add {device} mode tun\nlink set {device} up\n");
        for other in self.ids().filter(|other| *other != id) {
            let (ours, theirs) = (self.address(id), self.address(other));
            let _ = writeln!(lines, "route add {theirs}/32 dev {device} src {ours} metric 1");
        }
        let namespace = self.namespace(id);
        // Answers arrive on another device, which strict reverse path filtering would refuse.
        let loosen = "filter=/proc/sys/net/ipv4/conf; \
                      ! grep -qx 1 $filter/*/rp_filter || echo 2 >$filter/all/rp_filter";
        run(&["-n", &namespace, "-batch", "-"], &lines)
            .and_then(|()| run(&["netns", "exec", &namespace, "sh", "-c", loosen], ""))
            .unwrap_or_else(|stderr| panic!("the TUN device of node {id}: {stderr}"));
    }

    fn cuts(&self) -> MutexGuard<'_, BTreeSet<(u64, u64)>> {
        self.cut.lock().expect("no test thread panicked")
    }

    #[track_caller]
    fn neighbour(&self, from: u64, to: u64, mac: &str) {
        let line = neighbour(&self.address(to).to_string(), &wire(to), mac);
        let result = run(&["-n", &self.namespace(from), "-batch", "-"], &line);
        result.unwrap_or_else(|stderr| panic!("the wire from {from} to {to}: {stderr}"));
    }

    fn namespace(&self, id: u64) -> String {
        format!("{}n{id}", self.name)
    }

    /// The test's device on its link to a node.
    fn own_end(&self, id: u64) -> String {
        format!("{}w{id}", self.name)
    }

    fn wire(&self) -> Result<(), String> {
        for id in self.ids() {
            let mut lines = format!("link set lo up\naddr add {}/32 dev lo\n", self.address(id));
            for other in id + 1..=self.size {
                let there = format!("{} netns {}", wire(id), self.namespace(other));
                pair(&mut lines, (id, other), &wire(other), &there);
            }
            // A process id names that process's namespace.
            let there = format!("{} netns {}", self.own_end(id), std::process::id());
            pair(&mut lines, (id, TEST), &wire(TEST), &there);
            run(&["-n", &self.namespace(id), "-batch", "-"], &lines)?;
        }
        for id in self.ids() {
            let mut lines = String::new();
            for other in self.ids().chain([TEST]).filter(|other| *other != id) {
                self.reach(&mut lines, (id, other), &wire(other));
            }
            run(&["-n", &self.namespace(id), "-batch", "-"], &lines)?;
            let end = self.own_end(id);
            let mut lines = format!("addr add {}/32 dev {end}\n", self.address(TEST));
            self.reach(&mut lines, (TEST, id), &end);
            run(&["-batch", "-"], &lines)?;
        }
        Ok(())
    }

    /// Appends the commands that route from one end of a link to the other.
    fn reach(&self, lines: &mut String, (from, to): (u64, u64), device: &str) {
        let (ours, theirs) = (self.address(from), self.address(to).to_string());
        let _ = writeln!(lines, "link set {device} up");
        let _ = writeln!(lines, "route add {theirs}/32 dev {device} src {ours} metric 2");
        lines.push_str(&neighbour(&theirs, device, &mac(to, from)));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Deleting one end deletes a veth pair. Errors mean that setup stopped early.
        for id in self.ids() {
            let _ = run(&["netns", "del", &self.namespace(id)], "");
            let _ = run(&["link", "del", &self.own_end(id)], "");
        }
    }
}

/// The device in a node's namespace that leads to `to`.
fn wire(to: u64) -> String {
    format!("to{to}")
}

/// The MAC address of `id` on its link to `other`.
fn mac(id: u64, other: u64) -> String {
    format!("02:4c:48:00:{id:02x}:{other:02x}")
}

fn pair(lines: &mut String, (here, there): (u64, u64), device: &str, far_end: &str) {
    let (near, far) = (mac(here, there), mac(there, here));
    let _ = writeln!(
        lines,
        "link add {device} address {near} type veth peer name {far_end} address {far}"
    );
}

fn neighbour(address: &str, device: &str, mac: &str) -> String {
    format!("neigh replace {address} lladdr {mac} dev {device} nud permanent\n")
}

/// Runs `ip` with these lines as its input.
fn run(args: &[&str], lines: &str) -> Result<(), String> {
    let child = Command::new("ip")
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.unwrap_or_else(|error| panic!("`ip` of iproute2 cannot run: {error}"));
    let mut input = child.stdin.take().expect("it has an input");
    // If `ip` exits early, its standard error has the reason.
    let _ = input.write_all(lines.as_bytes());
    drop(input);
    let output = child.wait_with_output().expect("the process is ours");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(()) } else { Err(format!("ip {args:?}: {stderr}\n{lines}")) }
}
