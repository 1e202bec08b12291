//! Cold starts of a healthy cluster, in surroundings that make its defences wary.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use leasehold_client::wire::Time;
use leasehold_harness::{Roaming, Server, ask, json, leasehold_bin, with};

use super::Chaos;
use crate::TIMEOUT;

const SLOW_SYNC: Duration = Duration::from_millis(300);
/// Two elections and the token jump save up to twelve votes and entries in a row, with three syncs each.
/// The rest is for one split vote.
const SYNCS_OF_A_START: u32 = 60;
const HOUR_SECONDS: i64 = 3_600;
/// A clock that is set back by no more than this leaves the dates standing still.
const DATE_TOLERANCE_MS: u64 = 30_000;

impl Chaos<'_, '_> {
    pub(super) fn cut_power_beside_strangers(&mut self) {
        // A cluster of one gives way to any other at an address that it lists.
        let places = if self.places.len() > 1 { self.vacated.clone() } else { BTreeSet::new() };
        let _strangers: Vec<Server> =
            places.into_iter().map(|it| self.start_stranger(it)).collect();
        self.power_off();
        self.power_on();
        self.all_serve("after a power cut");
    }

    /// Its URL is one that no client knows.
    fn start_stranger(&mut self, place: u64) -> Server {
        self.tell("Stranger", format_args!("on machine {place}"));
        let network = &self.site.network;
        // It gets its cluster, and thereby serves, only once it has left the former member's URL.
        let empty = self.site.nodes(leasehold_bin()).builder(place, 1);
        let mut stranger =
            empty.flag("--peer-listen", format!("{}:7081", network.address(place))).begin();
        stranger.kill9();
        stranger.set_flag("--listen", format!("{}:7080", network.address(place)));
        stranger.set_flag("--peer-listen", network.peer(place));
        stranger.set_flag("--peers", format!("1={}", network.peer(place)));
        stranger.restart();
        stranger
    }

    pub(super) fn restart_in_bare_quorum(&mut self) {
        let cluster = &self.trial.cluster;
        let mut followers = self.trial.random.shuffled(cluster.others(cluster.leader()));
        let Some(restarted) = followers.pop() else { return };
        let away: BTreeSet<u64> = followers.into_iter().take(self.minority()).collect();
        away.iter().for_each(|id| self.stop(*id));
        self.stop(restarted);
        self.demand_service(&away, self.bounds.reelection, "after a restart in a bare quorum");
        self.all_serve("after the others have returned");
    }

    pub(super) fn start_on_slow_disks(&mut self) {
        self.power_off();
        for place in self.places.values() {
            self.site.machine(*place).sync_takes(SLOW_SYNC.as_millis() as i64);
        }
        self.power_on();
        let bound = self.bounds.failover + SYNCS_OF_A_START * SLOW_SYNC;
        self.demand_service(&BTreeSet::new(), bound, "on slow disks");
        self.site.heal_except(&BTreeSet::new());
        self.recover(None);
    }

    pub(super) fn start_with_wrong_clocks(&mut self) {
        self.trial.expect_wrong_dates();
        let wrong_hours = self.trial.random.pick(&[-8, 8, 8, 30 * 24, 400 * 24]);
        for hours in [wrong_hours, 0] {
            self.power_off();
            for place in self.site.network.ids() {
                self.site.machine(place).clock.step(hours * HOUR_SECONDS);
            }
            self.power_on();
            self.all_serve(&format!("with the clocks {hours} h ahead"));
        }
        self.assert_right_date();
    }

    fn assert_right_date(&mut self) {
        let now_ms =
            || SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64;
        let name = format!("date-{}", self.unique_name());
        let request = with(ask(&name, "probe", 60_000), json!({"request_id": name}));
        let asked_ms = now_ms();
        let grant =
            Roaming::by(self.trial.cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT);
        let grant = grant.expect("it serves").ok();
        let date = grant["granted_at"].as_str().and_then(Time::read).expect("a time");
        let right_ms = asked_ms - DATE_TOLERANCE_MS..now_ms() + DATE_TOLERANCE_MS;
        assert!(right_ms.contains(&date.0), "the clocks are right, and a grant is dated {date}");
    }

    fn power_off(&mut self) {
        let ids = self.trial.cluster.ids();
        // So that none sees another die.
        ids.iter().for_each(|id| self.trial.cluster.node(*id).freeze());
        ids.iter().for_each(|id| self.trial.cluster.kill9(*id));
    }

    fn power_on(&mut self) {
        for id in self.trial.random.shuffled(self.trial.cluster.ids()) {
            self.trial.stay_within(0..500);
            self.start(id);
        }
    }
}
