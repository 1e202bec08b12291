//! The machines of a cluster, each with its own network, disk and clock.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{
    Disk, Network, Nodes, Uplink, WallClock, fake_dns, leasehold_bin, slow_sync,
};
use tempfile::TempDir;

use super::mix::{Mix, Profile};
use crate::faults::trial::REMEMBER_MS;
use crate::faults::workload::Feature;
use crate::reserve::HISTORY_MAX;

/// The largest cluster. There is one machine more, for a replacement.
pub(super) const MEMBERS_MAX: usize = 5;
/// Enough for the history of an hour.
const DISK: u64 = 512 << 20;

pub(super) struct Site {
    pub(super) network: Network,
    machines: Vec<Machine>,
    profile: Profile,
    /// That of a healthy disk.
    sync: Duration,
    has_small_history: bool,
    home: TempDir,
    /// For `LD_PRELOAD`.
    libraries: String,
}

pub(super) struct Machine {
    pub(super) disk: Disk,
    pub(super) clock: WallClock,
    pub(super) uplink: Uplink,
    sync_file: PathBuf,
}

impl Machine {
    /// Adds this time to each sync. A negative one makes it fail.
    pub(super) fn sync_takes(&self, ms: i64) {
        std::fs::write(&self.sync_file, ms.to_string()).expect("the file can be written");
    }
}

impl Site {
    pub(super) fn new(mix: &Mix) -> Self {
        let home = TempDir::new().expect("a directory");
        let network = Network::between(MEMBERS_MAX as u64 + 1);
        let build_machine = |place| Machine {
            disk: Disk::mount(DISK),
            clock: WallClock::default(),
            uplink: Uplink::of(&network, place, home.path()),
            sync_file: home.path().join(format!("sync-{place}")),
        };
        let machines = network.ids().map(build_machine).collect();
        let libraries = [slow_sync, fake_dns].map(|build| build(home.path()).display().to_string());
        let site = Self {
            network,
            machines,
            libraries: libraries.join(" "),
            home,
            profile: mix.profile,
            sync: mix.sync,
            has_small_history: mix.workload.has(Feature::SmallHistory),
        };
        site.heal_except(&BTreeSet::new());
        site.write_keys(&[&new_key()]);
        site
    }

    pub(super) fn machine(&self, place: u64) -> &Machine {
        &self.machines[place as usize - 1]
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        self.machines.iter().for_each(|machine| machine.uplink.set_round_trip(round_trip));
    }

    /// The nodes have the default gate, and only flags that the last release knows too.
    pub(super) fn nodes(&self, binary: &str) -> Nodes {
        let nodes = Nodes::of(binary).on(&self.network).flag("--reserve-bytes", 8 << 20);
        let nodes = nodes.flag("--cluster-key-file", self.key_file().display());
        let nodes =
            nodes.flag("--raft-profile", self.profile.name).flag("--remember-ms", REMEMBER_MS);
        let mut nodes = nodes.flag("--snapshot-log-bytes", 1 << 20);
        if self.has_small_history {
            nodes = nodes.flag("--history-max", HISTORY_MAX);
        }
        for (place, machine) in (1..).zip(&self.machines) {
            // The verdict needs all records that the count allows.
            nodes = nodes.with(place, "LEASEHOLD_HISTORY_MAX_BYTES", DISK.to_string().as_ref());
            for (name, mut value) in machine.clock.environment() {
                if name == "LD_PRELOAD" {
                    value = format!("{} {}", self.libraries, value.display()).into();
                }
                nodes = nodes.with(place, name, &value);
            }
            nodes = nodes.with(place, "SLOW_SYNC_FILE", &machine.sync_file);
            nodes = nodes.with(place, "DEAD_DNS_FILE", &self.dead_dns_file());
            let own = self.network.peer(place).parse().expect("an address");
            nodes = nodes.dialled_at(place, self.name(place), own);
            nodes = nodes.inside(place, machine.disk.path());
        }
        nodes
    }

    /// The peer address of a machine, which needs DNS.
    pub(super) fn name(&self, place: u64) -> String {
        self.network.peer(place).replace(':', ".test:")
    }

    pub(super) fn stop_dns(&self) {
        std::fs::write(self.dead_dns_file(), "").expect("the file can be written");
    }

    fn dead_dns_file(&self) -> PathBuf {
        self.home.path().join("dead-dns")
    }

    fn key_file(&self) -> PathBuf {
        self.home.path().join("key")
    }

    /// The one key, between rotations.
    pub(super) fn key(&self) -> String {
        std::fs::read_to_string(self.key_file()).expect("the file is there")
    }

    pub(super) fn write_keys(&self, lines: &[&str]) {
        let next = self.home.path().join("next");
        std::fs::write(&next, lines.join("\n")).expect("the file can be written");
        std::fs::rename(next, self.key_file()).expect("it can be renamed");
    }

    /// Heals all but the `broken` machines and their links. Clocks stay as they were stepped.
    pub(super) fn heal_except(&self, broken: &BTreeSet<u64>) {
        self.network.heal_except(broken);
        // It is missing if DNS is well.
        let _ = std::fs::remove_file(self.dead_dns_file());
        for place in self.network.ids().filter(|place| !broken.contains(place)) {
            let machine = self.machine(place);
            machine.disk.clear();
            machine.sync_takes(self.sync.as_millis() as i64);
            machine.uplink.heal();
        }
    }
}

pub(super) fn new_key() -> String {
    let made = clean_command(leasehold_bin()).args(["generate", "cluster-key"]).output();
    text(&made.expect("it runs").stdout).trim().to_owned()
}
