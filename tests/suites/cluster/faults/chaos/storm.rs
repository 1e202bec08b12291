//! The faults. None waits for the cluster, which another may have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use leasehold_harness::firewall::{Block, Connections, Port, Verdict};
use leasehold_harness::{
    AddressBook, Files, Flood, Network, Roaming, Value, ask, enforced, harms, json, padded_guest,
};

use super::Chaos;
use super::site::new_key;
use crate::TIMEOUT;
use crate::faults::workload::PREFIX;

const FLOODERS: usize = 48;
/// For a call that may fail.
const BRIEF: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    KillAll,
    Freeze,
    Isolate,
    /// One direction of one link.
    Cut,
    /// The node hears nobody, or nobody hears it.
    OneWay,
    PacketLoss,
    /// The node's large packets are dropped.
    SmallMtu,
    /// A firewall in front of the node forgets all open connections.
    Forgotten,
    /// A firewall blocks connections to one port of the node, or from the node to the others.
    Firewall,
    DeadDns,
    ClockStep,
    SlowDisk,
    FullDisk,
    FailingDisk,
    Damage,
    /// The whole directory is an older copy.
    PutBack,
    /// The directory is gone, so the member is replaced.
    LostDisk,
    /// The cluster is told to drop the member, whose machine then dies.
    Remove,
    Clone,
    Transfer,
    KeyRotation,
    PolicyChange,
    Flood,
}

impl Fault {
    pub(super) const ALL: [Self; 24] = [
        Self::Kill,
        Self::KillAll,
        Self::Freeze,
        Self::Isolate,
        Self::Cut,
        Self::OneWay,
        Self::PacketLoss,
        Self::SmallMtu,
        Self::Forgotten,
        Self::Firewall,
        Self::DeadDns,
        Self::ClockStep,
        Self::SlowDisk,
        Self::FullDisk,
        Self::FailingDisk,
        Self::Damage,
        Self::PutBack,
        Self::LostDisk,
        Self::Remove,
        Self::Clone,
        Self::Transfer,
        Self::KeyRotation,
        Self::PolicyChange,
        Self::Flood,
    ];

    /// The others pass by themselves, or are aimed at the whole cluster.
    fn breaks_its_node(self) -> bool {
        !matches!(
            self,
            Self::Forgotten
                | Self::DeadDns
                | Self::ClockStep
                | Self::Clone
                | Self::Transfer
                | Self::KeyRotation
                | Self::PolicyChange
                | Self::Flood
        )
    }
}

/// The faults in force.
pub(super) struct Storm {
    /// It led when the storm began.
    leader: u64,
    /// The one node whose files may suffer, because the promise is for a minority.
    casualty: u64,
    is_put_back: bool,
    frozen: BTreeSet<u64>,
    /// The members that a fault has broken.
    struck: BTreeSet<u64>,
    killed: BTreeSet<u64>,
    with_small_mtu: BTreeSet<u64>,
    /// What keeps the disk of a member full.
    full: BTreeMap<u64, Flood>,
    flood: Flooding,
}

/// Ends the flood on drop.
#[derive(Default)]
struct Flooding(Arc<AtomicBool>);

impl Drop for Flooding {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Storm {
    pub(super) fn begin(chaos: &mut Chaos<'_, '_>) -> Self {
        let leader = chaos.trial.cluster.leader();
        Self {
            leader,
            casualty: chaos.choose(leader),
            is_put_back: false,
            frozen: BTreeSet::new(),
            struck: BTreeSet::new(),
            killed: BTreeSet::new(),
            with_small_mtu: BTreeSet::new(),
            full: BTreeMap::new(),
            flood: Flooding::default(),
        }
    }

    /// The members that stay broken: first the one with harmed files, then others that were struck.
    pub(super) fn draw_minority(&self, chaos: &mut Chaos<'_, '_>) -> BTreeSet<u64> {
        let mut ids = chaos.trial.random.shuffled(chaos.trial.cluster.ids());
        ids.sort_by_key(|id| (chaos.harmed != Some(*id), !self.struck.contains(id)));
        ids.into_iter().take(chaos.minority()).collect()
    }

    /// Ends the faults, except those of the `broken` members.
    pub(super) fn end_except(&mut self, chaos: &Chaos<'_, '_>, broken: &BTreeSet<u64>) {
        for id in self.frozen.extract_if(.., |id| !broken.contains(id)) {
            chaos.trial.cluster.node(id).thaw();
        }
        self.full.retain(|id, _| broken.contains(id));
        self.flood = Flooding::default();
        chaos.site.heal_except(&broken.iter().map(|id| chaos.places[id]).collect());
    }

    /// Does what the manual asks of an operator: a voter that has restarted votes only for the longest
    /// log, so it cannot help to replace a leader whose entries do not arrive.
    pub(super) fn stop_small_mtu(&mut self, chaos: &mut Chaos<'_, '_>, broken: &BTreeSet<u64>) {
        let mut sound = chaos.trial.cluster.ids().into_iter().filter(|id| !broken.contains(id));
        let has_restart = sound.any(|id| self.killed.contains(&id) || !chaos.runs(id));
        if !has_restart {
            return;
        }
        for id in &self.with_small_mtu & broken {
            chaos.tell("Stopped", format_args!("node {id}, for its MTU"));
            self.kill(chaos, id);
        }
    }

    /// The node that waits for its older files.
    pub(super) fn put_back(&self) -> Option<u64> {
        self.is_put_back.then_some(self.casualty)
    }

    pub(super) fn inflict(&mut self, chaos: &mut Chaos<'_, '_>, fault: Fault) {
        let is_harm =
            matches!(fault, Fault::Damage | Fault::PutBack | Fault::LostDisk | Fault::Remove);
        let id = if is_harm { self.casualty } else { chaos.choose(self.leader) };
        let needs_peers = is_harm || matches!(fault, Fault::Cut | Fault::Clone | Fault::Transfer);
        let is_void = match fault {
            _ if needs_peers && chaos.minority() == 0 => true,
            Fault::Kill | Fault::Freeze => !chaos.runs(id),
            Fault::Clone => !chaos.runs(id) || chaos.harmed == Some(id),
            _ => is_harm && chaos.harmed.is_some(),
        };
        if is_void {
            return;
        }
        if fault.breaks_its_node() {
            self.struck.insert(id);
        }
        let role = if id == self.leader { "the leader" } else { "a follower" };
        chaos.tell(&format!("{fault:?}"), format_args!("node {id}, {role}"));
        let (site, place) = (chaos.site, chaos.places[&id]);
        let (machine, network) = (site.machine(place), &site.network);
        if matches!(fault, Fault::FullDisk | Fault::FailingDisk) {
            chaos.sick_disks.insert(place);
        }
        let others: Vec<u64> = chaos.places.values().copied().filter(|it| *it != place).collect();
        match fault {
            Fault::Kill => self.kill(chaos, id),
            Fault::KillAll => {
                chaos.trial.cluster.ids().into_iter().for_each(|id| self.kill(chaos, id));
            }
            Fault::Freeze => {
                chaos.trial.cluster.node(id).freeze();
                self.frozen.insert(id);
            }
            Fault::Isolate => network.isolate(place),
            Fault::Cut => network.cut(place, chaos.trial.random.pick(&others)),
            Fault::OneWay if chaos.below(2) == 0 => {
                others.iter().for_each(|to| network.cut(place, *to))
            }
            Fault::OneWay => others.iter().for_each(|from| network.cut(*from, place)),
            Fault::PacketLoss => machine.uplink.lose([1, 3][chaos.below(2)]),
            Fault::SmallMtu => {
                machine.uplink.drop_above(1_000);
                self.with_small_mtu.insert(id);
            }
            Fault::Forgotten => machine.uplink.forget_connections(),
            Fault::Firewall => raise_firewall(chaos, place),
            Fault::DeadDns => site.stop_dns(),
            Fault::ClockStep => {
                chaos.trial.expect_wrong_dates();
                machine.clock.step([-3_600, -5, 5, 3_600][chaos.below(4)]);
            }
            Fault::SlowDisk => machine.sync_takes([20, 200, 2_000][chaos.below(3)]),
            Fault::FullDisk => drop(self.full.insert(id, machine.disk.flood())),
            Fault::FailingDisk => machine.sync_takes(-1),
            Fault::Damage | Fault::PutBack | Fault::LostDisk => self.harm(chaos, fault),
            Fault::Remove => {
                let has_run = chaos.runs(id);
                command(chaos, "remove", &json!({ "id": id }), "Removed");
                if has_run {
                    self.frozen.remove(&id);
                    chaos.trial.cluster.kill9(id);
                }
                chaos.harmed = Some(id);
                chaos.unfit.insert(id);
            }
            Fault::Clone => clone_node(chaos, id, self.frozen.contains(&id)),
            Fault::Transfer => {
                let effect = if id == self.leader { "StayedLeader" } else { "Transferred" };
                command(chaos, "transfer", &json!({ "to": id }), effect);
            }
            Fault::KeyRotation => {
                let (old, new) = (site.key(), new_key());
                chaos.roll_keys(&[&[&old, &new], &[&new, &old], &[&new]]);
            }
            Fault::PolicyChange => change_policy(chaos, id),
            Fault::Flood => {
                for nth in 0..FLOODERS {
                    let (book, is_over) = (chaos.trial.cluster.book(), Arc::clone(&self.flood.0));
                    std::thread::spawn(move || flood(book, nth, &is_over));
                }
            }
        }
    }

    fn kill(&mut self, chaos: &mut Chaos<'_, '_>, id: u64) {
        self.killed.insert(id);
        self.frozen.remove(&id);
        if chaos.runs(id) {
            chaos.trial.cluster.kill9(id);
        }
    }

    fn harm(&mut self, chaos: &mut Chaos<'_, '_>, fault: Fault) {
        let id = self.casualty;
        chaos.harmed = Some(id);
        self.kill(chaos, id);
        // The test itself needs room to write the files.
        self.full.clear();
        chaos.site.machine(chaos.places[&id]).disk.clear();
        let dir = chaos.trial.cluster.node(id).data_dir().to_owned();
        match fault {
            Fault::PutBack => self.is_put_back = true,
            Fault::LostDisk => std::fs::remove_dir_all(dir).expect("it can be removed"),
            _ => {
                let harms = harms::all();
                let (harm, mut files) = (harms[chaos.below(harms.len())], Files::read(&dir));
                let strangers = chaos.older.iter().find(|(other, _)| **other != id);
                harm.inflict(&mut files, &chaos.older[&id], strangers.expect("a member").1);
                files.put(&dir);
                chaos.tell("Harm", format_args!("{harm:?}"));
                // It meets the other faults.
                chaos.start(id);
            }
        }
    }
}

fn raise_firewall(chaos: &mut Chaos<'_, '_>, place: u64) {
    let network = &chaos.site.network;
    let block = Block {
        port: Port::Peer,
        verdict: [Verdict::Refuse, Verdict::Drop][chaos.below(2)],
        connections: [Connections::New, Connections::All][chaos.below(2)],
    };
    let others = network.ids().filter(|other| *other != place);
    match chaos.below(4) {
        0 => others.for_each(|to| network.block(place, to, block)),
        1 => network.block(Network::CLIENTS, place, Block { port: Port::Http, ..block }),
        _ => others.for_each(|from| network.block(from, place, block)),
    }
}

/// Other faults may keep the command from its effect.
fn command(chaos: &mut Chaos<'_, '_>, verb: &str, body: &Value, effect: &str) {
    let answer =
        brief(chaos.trial.cluster.book()).post(&format!("/v1/cluster/{verb}"), body, BRIEF);
    if answer.is_some_and(|it| it.status == 200) {
        chaos.tell(effect, format_args!("{body}"));
    }
}

/// A cloned machine announces the address of its original.
fn clone_node(chaos: &mut Chaos<'_, '_>, id: u64, is_frozen: bool) {
    let (network, place) = (&chaos.site.network, chaos.places[&id]);
    let original = chaos.trial.cluster.node(id);
    original.freeze();
    let mut copy = original.copy();
    if !is_frozen {
        original.thaw();
    }
    copy.set_flag("--advertise-peer", chaos.site.name(place));
    copy.set_flag("--listen", format!("{}:7080", network.address(place)));
    copy.set_flag("--peer-listen", format!("{}:7081", network.address(place)));
    match copy.try_begin_restart() {
        Ok(()) => chaos.clones.push(copy),
        Err(refused) => chaos.tell_end_of_clone(refused.status),
    }
}

/// Binds new bytes to the locks of the workers. Their TTLs are within its limit.
fn change_policy(chaos: &mut Chaos<'_, '_>, id: u64) {
    let bytes = padded_guest("ttl-limits", chaos.below(4));
    let settings = json!({"max_ttl_ms": 60_000 + chaos.below(1_000)});
    let body = enforced("limits", &format!("{PREFIX}**"), settings).to_string();
    let calls = |cluster: &leasehold_harness::Cluster| -> std::io::Result<bool> {
        let mut client = cluster.node(id).try_client()?.patient_for(TIMEOUT / 10)?;
        let wasm = [("Content-Type", "application/wasm")];
        client.try_call("POST", "/v1/policies/limits/versions", &wasm, &bytes)?;
        let exists = client.try_call("GET", "/v1/bindings/limits", &[], b"")?.status == 200;
        let condition = if exists { "If-Match" } else { "If-None-Match" };
        let headers = [("Content-Type", "application/json"), (condition, "*")];
        Ok(client.try_call("PUT", "/v1/bindings/limits", &headers, body.as_bytes())?.status == 200)
    };
    if chaos.runs(id) && calls(chaos.trial.cluster).unwrap_or(false) {
        chaos.tell("PolicyInForce", format_args!("through node {id}"));
    }
}

/// Takes locks of another domain without a pause, and never releases them.
fn flood(book: AddressBook, nth: usize, is_over: &AtomicBool) {
    let mut client = brief(book).from_node(nth);
    for turn in (0_u64..).take_while(|_| !is_over.load(Relaxed)) {
        let body = ask(&format!("flood/{nth}/{}", turn % 64), "flood", 1_600);
        client.post("/v1/acquire-lock", &body, Duration::from_millis(100));
    }
}

fn brief(book: AddressBook) -> Roaming {
    let mut client = Roaming::by(book);
    client.try_for(BRIEF);
    client
}
