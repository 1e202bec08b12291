//! The steps of an operator who changes the members.

use std::collections::BTreeSet;

use leasehold_harness::leasehold_bin;

use super::Chaos;
use super::mix::Settings;
use crate::faults::members::{change, is_voter};

impl Chaos<'_, '_> {
    /// Starts an empty node with a new id on a free machine, which may be that of a former member.
    pub(super) fn add_learner(&mut self) -> u64 {
        let mut free: Vec<u64> = self.site.network.ids().collect();
        free.retain(|place| !self.places.values().any(|taken| taken == place));
        let place = self.trial.random.pick(&free);
        self.last_id += 1;
        let id = self.last_id;
        self.tell("Join", format_args!("node {id} on machine {place}"));

        let member = self.choose(self.trial.cluster.leader());
        let new = self.site.nodes(leasehold_bin()).builder(place, id);
        let new = new.flag("--advertise-peer", self.site.name(place));
        let new = new.flag("--join", self.site.network.peer(self.places[&member]));
        self.trial.cluster.insert(id, new.begin());
        self.places.insert(id, place);
        self.vacated.remove(&place);
        let bound = self.bounds.join_after(self.trial.scene.grants());
        self.demand_service(&BTreeSet::new(), bound, "after a node has joined");
        id
    }

    pub(super) fn promote(&mut self, id: u64) {
        change(self.trial.cluster, "promote", id, is_voter);
        self.update_settings();
    }

    pub(super) fn remove_member(&mut self, id: u64) {
        self.tell("Leave", format_args!("node {id}"));
        change(self.trial.cluster, "remove", id, |role| role.is_none());
        self.trial.cluster.forget(id);
        self.vacated.extend(self.places.remove(&id));
        self.older.remove(&id);
        self.update_settings();
    }

    fn update_settings(&mut self) {
        if self.mix.settings == Settings::NameFormerMembers {
            return;
        }
        let entry = |(id, place): (&u64, &u64)| format!("{id}={}", self.site.name(*place));
        let peers = self.places.iter().map(entry).collect::<Vec<_>>().join(",");
        for id in self.places.keys() {
            let node = self.trial.cluster.node_mut(*id);
            node.unset_flag("--join");
            node.unset_flag("--advertise-peer");
            node.set_flag("--peers", &peers);
        }
    }
}
