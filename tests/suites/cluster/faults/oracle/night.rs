//! The troubles of a night, one after the other. Each ends with a grant.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_client::wire::api::Time;
use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Client, Cluster, Nodes, Random, Response, Value, by_tier, enforced, free_ports, json,
    leasehold_bin, slow_sync, within,
};
use tempfile::TempDir;

use super::callers::{Callers, Jobs, PAUSE, QUEUE_MAX, RULED_JOBS};
use super::log::{
    Action, Call, Crash, LATE_MS, LOST_MS, Leader, Outage, Outcome, SAMPLE_MS, SHARED_MS, Shown,
    Span, count, items, now_ms, text, total,
};
use super::periods::MINUTE_MS;
use super::steps::Step;
use super::{LOCKS, PERIOD, QUIET_LOCK};
use crate::TIMEOUT;
use crate::faults::{members, trial};

/// Some of it remains when the checker has allowed for the sampling at both ends.
const OUTAGE_MS: u64 = 3_200;
/// A whole step of the journal passes without a request.
const IDLE_MS: u64 = MINUTE_MS + LOST_MS;
/// An isolated follower has time to take its own trouble for an outage.
const ISOLATED_MS: u64 = 9_000;
/// A shorter standstill than 5 s is no outage.
const STANDSTILL_MS: u64 = 6_000;
/// The longest calm time. With it, the faults of a long night fall into all parts of a minute.
const CALM_MS_MAX: u64 = 20_000;
/// Only an unplanned election or a stall spoils a step, and not so often in a row.
const REPEATS_MAX: usize = 5;
/// A night replaces a member at most four times.
const NODE_ID_MAX: u64 = 7;

pub(super) struct Night {
    pub(super) cluster: Cluster,
    pub(super) callers: Callers,
    nodes: Nodes,
    random: Random,
    bad_secrets: Vec<String>,
    /// The last `/metrics` of each process that has ended.
    last_metrics: Vec<Response>,
    /// The node that gets no requests, because it would not answer.
    frozen: Option<u64>,
    secrets: TempDir,
}

impl Night {
    pub(super) fn begin(size: u64, random: Random) -> Self {
        let secrets = TempDir::new().expect("a directory can be made");
        let generate = |kind: &str, name: &str| {
            let path = secrets.path().join(name);
            let made = clean_command(leasehold_bin()).args(["generate", kind]).arg(&path).output();
            assert!(made.is_ok_and(|it| it.status.success()), "a {kind} is generated");
            path.display().to_string()
        };
        let mut nodes = trial::nodes()
            .flag("--queue-max", QUEUE_MAX)
            .flag("--auth", "required")
            .flag("--admin-credential-file", generate("credential", "admin"))
            .flag("--cluster-key-file", generate("cluster-key", "key"));
        generate("cluster-key", "wrong-key");
        let library = slow_sync(secrets.path());
        let delay = secrets.path().join("sync-ms");
        for id in 1..=NODE_ID_MAX {
            nodes = nodes.with(id, "LD_PRELOAD", &library).with(id, "SLOW_SYNC_FILE", &delay);
        }
        let mut night = Self {
            cluster: nodes.clone().start(size),
            callers: Callers::default(),
            nodes,
            random,
            bad_secrets: Vec::new(),
            last_metrics: Vec::new(),
            frozen: None,
            secrets,
        };
        night.bad_secrets = vec![
            night.credential(&json!({"role": "client", "principal": "old", "expires_in_ms": 1})),
            night.credential(&json!({"role": "client", "principal": "far", "scopes": ["far/"]})),
        ];
        night.note_leader();
        night
    }

    /// Creates one, and returns its secret.
    pub(super) fn credential(&self, wanted: &Value) -> String {
        let began_ms = now_ms();
        let made = self.as_admin(|client| client.post("/v1/credentials", wanted)).ok();
        self.note("create_credential", began_ms);
        text(&made["secret"]).to_owned()
    }

    /// The counters of every process of the night.
    pub(super) fn metrics(&self) -> Vec<Response> {
        let running = self.cluster.up().into_iter().map(|id| self.scrape(id));
        running.chain(self.last_metrics.iter().cloned()).collect()
    }

    /// Waits until no node shares an answer any more that the night itself has asked for.
    pub(super) fn outlast_shared_answers(&self) {
        let asked_ms = self.callers.log().shown.last().map_or(0, |shown| shown.time.to);
        sleep_until(asked_ms + SHARED_MS);
    }

    pub(super) fn play(&mut self, step: Step) {
        eprintln!("{} {step:?}", Time(now_ms()));
        self.note_counts();
        match step {
            Step::Queues => self.at_each_lock(|jobs| jobs.queue()),
            Step::Freeze => self.freeze(),
            Step::BadCredentials => {
                let secrets = self.bad_secrets.clone();
                self.at_each_lock(|jobs| jobs.fail_to_enter(&secrets));
            }
            Step::ForcedReleases => self.at_each_lock(|jobs| jobs.get_stuck()),
            Step::Mistakes => {
                self.jobs_at(QUIET_LOCK).make_mistakes();
            }
            Step::Calm => {
                let ms = self.random.below(CALM_MS_MAX);
                self.probe_for(ms);
            }
            Step::HandOver => self.hand_over(),
            Step::CrashLeader => self.crash_leader(),
            Step::CrashTwoAcrossMinute => self.crash_two_across_minute(),
            Step::CrashAfterIdling => self.crash_after_idling(),
            Step::CrashAll => {
                self.probe_for(SAMPLE_MS);
                self.crash_all();
            }
            Step::CrashAllIdle => {
                std::thread::sleep(Duration::from_millis(IDLE_MS));
                self.crash_all();
            }
            Step::StopAll => self.stop_all(),
            Step::FreezeLeader => self.freeze_leader(),
            Step::RemoveLeader => self.remove_leader(),
            Step::LoseQuorum => self.lose_quorum(),
            Step::ReplaceMember => self.replace_member(),
            Step::IsolateFollower => self.isolate_follower(),
            Step::FreezeAll => self.freeze_all(),
            Step::HoldSyncs => self.hold_syncs(),
            Step::FloodRules => self.flood_rules(),
        }
        self.cluster.restart_all();
        self.probe_until("a lock is granted", |call| call.outcome == Outcome::Granted);
        self.note_leader();
    }

    /// Repeats the work whose record the crashes may have taken.
    pub(super) fn make_up_for_crashes(&mut self) {
        for _ in 0..REPEATS_MAX {
            let unproven = Step::unproven(&self.callers.log());
            unproven.into_iter().for_each(|step| self.play(step));
        }
        assert_eq!(Step::unproven(&self.callers.log()), [], "these leave nothing to compare");
    }

    /// Notes what each node shows. The reads also fetch what the members have sealed, so no process
    /// is killed before the others have its first record.
    fn note_counts(&self) {
        for node in self.cluster.up() {
            let began_ms = now_ms();
            if let Some(counts) = self.counts(node) {
                self.callers.log().shown.push(Shown { node, time: Span::since(began_ms), counts });
            }
        }
    }

    fn counts(&self, node: u64) -> Option<BTreeMap<&'static str, u64>> {
        let mut client = self.cluster.client(node);
        let mut get = |route: &str| {
            let answer = client.get(&format!("/v1/{route}?{PERIOD}"));
            (answer.status != 503).then(|| answer.ok())
        };
        let journal = get("journal")?;
        let kinds = ["shed", "denial", "refusal", "access", "wait", "expiry", "stale_holder"];
        let mut counts = BTreeMap::from(kinds.map(|kind| (kind, total(&journal, kind))));
        counts.insert("grants", count(&get("performance")?["acquire"]["total"]["count"]));
        counts.insert("requests", count(&get("refusals")?["requests"]));
        let verdicts = get("verdicts")?;
        let denials = items(&verdicts["bindings"]).iter().map(|it| count(&it["enforced"]["deny"]));
        counts.insert("verdicts", denials.sum());
        Some(counts)
    }

    fn note_leader(&self) {
        let leader = within(TIMEOUT, "the nodes name a leader", || {
            let view = self.as_admin(|client| client.get("/v1/cluster")).ok();
            let node = view["leader"].as_u64()?;
            Some(Leader { node, term: count(&view["term"]), seen_ms: now_ms() })
        });
        self.callers.log().leaders.push(leader);
    }

    fn probe_for(&mut self, ms: u64) {
        let end_ms = now_ms() + ms;
        self.probe_until("the time is over", |call| call.time.to >= end_ms);
    }

    fn freeze(&mut self) {
        let binding = enforced("hours", "**", json!({"maintenance": ["00:00-24:00"]}));
        let began_ms = now_ms();
        // A binding that is made anew would not show the verdicts of an earlier one with its name.
        let name = format!("freeze-{began_ms}");
        let bound = self.as_admin(|client| client.bind_over(&name, None, &binding));
        // An attempt without an answer may have made it.
        assert!(matches!(bound.status, 200 | 412), "{bound}");
        self.note("set_binding", began_ms);
        self.at_each_lock(|jobs| jobs.probe().map(drop));
        let began_ms = now_ms();
        let path = format!("/v1/bindings/{name}");
        self.as_admin(|it| it.call("DELETE", &path, &[("If-Match", "*")], b""));
        self.note("delete_binding", began_ms);
    }

    /// Two bindings deny two jobs in one domain, one of them far more often.
    fn flood_rules(&mut self) {
        for (job, _) in RULED_JOBS {
            let rule = json!({"rules": [format!("!client_id.startsWith('{job}')")]});
            let binding = enforced("cel", "payments/**", rule);
            let bound = self.as_admin(|client| client.bind_over(job, None, &binding));
            assert!(matches!(bound.status, 200 | 412), "{bound}");
        }
        self.jobs_at(LOCKS[0]).break_rules();
    }

    fn freeze_all(&mut self) {
        let witnesses = self.cluster.up();
        witnesses.iter().for_each(|id| self.cluster.node(*id).freeze());
        let began_ms = now_ms();
        std::thread::sleep(Duration::from_millis(STANDSTILL_MS));
        let time = Span::since(began_ms);
        witnesses.iter().for_each(|id| self.cluster.node(*id).thaw());
        self.note_standstill(time);
    }

    /// One sync on each node takes long, so one acquire does.
    fn hold_syncs(&mut self) {
        let file = self.secrets.path().join("sync-ms");
        let mut jobs = self.jobs_at(LOCKS[2]);
        std::fs::write(&file, STANDSTILL_MS.to_string()).expect("it is writable");
        let began_ms = now_ms();
        std::thread::scope(|scope| {
            scope.spawn(move || jobs.probe());
            std::thread::sleep(Duration::from_millis(STANDSTILL_MS - 1_000));
            std::fs::remove_file(&file).expect("it is there");
        });
        self.note_standstill(Span { from: began_ms, to: began_ms + STANDSTILL_MS - 1_000 });
    }

    /// Waits for the leader's next sample, so that no crash of the next step comes before it.
    fn note_standstill(&mut self, time: Span) {
        self.probe_for(2_000);
        let outage = Outage { time, witnesses: self.cluster.up() };
        self.callers.log().outages.push(outage);
    }

    fn hand_over(&self) {
        let began_ms = now_ms();
        if self.as_admin(|client| client.post("/v1/cluster/transfer", &json!({}))).status == 200 {
            self.note("transfer_leadership", began_ms);
        }
    }

    /// The crash comes just late enough that it may take nothing of what the nodes have shown.
    fn crash_leader(&mut self) {
        self.flood_rules();
        self.note_counts();
        self.probe_for(LOST_MS);
        self.crash(self.cluster.leader());
        self.note_counts();
    }

    /// The leader and then another node crash in one minute, and come back in the next. So a period
    /// of one minute has only a part of the story.
    fn crash_two_across_minute(&mut self) {
        let next_minute_ms = (now_ms() + LOST_MS + LATE_MS).next_multiple_of(MINUTE_MS);
        self.probe_for((next_minute_ms - LOST_MS).saturating_sub(now_ms()));
        self.crash(self.cluster.leader());
        self.probe_for(LOST_MS / 2);
        self.crash(self.cluster.follower());
        sleep_until(next_minute_ms + LATE_MS);
    }

    fn crash_after_idling(&mut self) {
        std::thread::sleep(Duration::from_millis(IDLE_MS));
        self.probe_for(LATE_MS);
        let id = self.random.pick(&self.cluster.up());
        self.crash(id);
        std::thread::sleep(Duration::from_millis(LOST_MS));
    }

    fn crash_all(&mut self) {
        for id in self.random.shuffled(self.cluster.up()) {
            self.crash(id);
        }
        // At first, the journal cannot know that the nodes were not serving. The checker itself
        // allows for `LATE_MS`.
        self.stay_down(now_ms() + LOST_MS - LATE_MS);
    }

    fn stop_all(&mut self) {
        for id in self.random.shuffled(self.cluster.up()) {
            self.stop(id);
        }
        self.stay_down(now_ms());
    }

    /// The journal must list an outage from this time on.
    fn stay_down(&self, from: u64) {
        sleep_until(from + OUTAGE_MS);
        self.callers.log().outages.push(Outage { time: Span::since(from), witnesses: Vec::new() });
    }

    /// The leader learns of its successor seconds after the others.
    fn freeze_leader(&mut self) {
        let id = self.cluster.leader();
        self.cluster.node(id).freeze();
        self.frozen = Some(id);
        self.probe_until("another node leads", |call| call.outcome == Outcome::Granted);
        self.probe_for(LATE_MS + SAMPLE_MS);
        self.cluster.node(id).thaw();
        self.frozen = None;
        self.probe_until("it is back", |call| call.node == id && call.outcome == Outcome::Granted);
    }

    fn lose_quorum(&mut self) {
        let survivor = self.random.pick(&self.cluster.up());
        for id in self.cluster.others(survivor) {
            if self.random.chance(50) { self.crash(id) } else { self.stop(id) }
        }
        self.probe_until("the survivor has no leader", |call| call.outcome == Outcome::NoLeader);
        let began_ms = now_ms();
        self.probe_for(OUTAGE_MS);
        let outage = Outage { time: Span::since(began_ms), witnesses: vec![survivor] };
        self.callers.log().outages.push(outage);
    }

    fn replace_member(&mut self) {
        let ids = self.cluster.ids();
        let gone = self.random.pick(&ids);
        self.crash(gone);
        let began_ms = now_ms();
        members::change(&self.cluster, "remove", gone, |role| role.is_none());
        self.note("remove_node", began_ms);
        self.cluster.forget(gone);
        self.add_member(ids[ids.len() - 1] + 1);
    }

    /// The leader is removed right after events that only it has recorded.
    fn remove_leader(&mut self) {
        let ids = self.cluster.ids();
        let has_lapsed = (0..REPEATS_MAX).any(|_| self.jobs_at(LOCKS[1]).oversleep().is_some());
        assert!(has_lapsed, "a late renewal is refused");
        let gone = self.cluster.leader();
        self.last_metrics.push(self.scrape(gone));
        let began_ms = now_ms();
        let asked = self.random.pick(&ids);
        // The answer may be lost, but the node's end tells that it was removed.
        let answer =
            self.cluster.client(asked).try_post("/v1/cluster/remove", &json!({"id": gone}));
        eprintln!("{}   node {gone} is removed: {:?}", Time(began_ms), answer.map(|it| it.status));
        self.cluster.ended(gone, TIMEOUT);
        self.note("remove_node", began_ms);
        self.cluster.forget(gone);
        self.add_member(ids[ids.len() - 1] + 1);
    }

    fn add_member(&mut self, id: u64) {
        let view = self.as_admin(|client| client.get("/v1/cluster")).ok();
        let member = text(&items(&view["nodes"])[0]["peer_addr"]);
        let builder = self.nodes.builder(id, id).flag("--peer-listen", free_ports(1)[0]);
        let began_ms = now_ms();
        self.cluster.insert(id, builder.flag("--join", member).start());
        self.note("add_node", began_ms);
        members::change(&self.cluster, "promote", id, members::is_voter);
        self.note("promote_node", began_ms);
    }

    /// A wrong key cuts it off in both directions, and needs no privilege.
    fn isolate_follower(&mut self) {
        let id = self.cluster.follower();
        let dir = self.secrets.path().to_owned();
        let own_key = dir.join(format!("key-{id}"));
        let install = |name| std::fs::copy(dir.join(name), &own_key).expect("the key is copied");
        install("key");
        self.stop(id);
        self.cluster.node_mut(id).set_flag("--cluster-key-file", own_key.display());
        self.cluster.restart(id);

        let gets = |call: &Call, outcome| call.node == id && call.outcome == outcome;
        install("wrong-key");
        self.probe_until("it is cut off", |call| gets(call, Outcome::NoLeader));
        self.probe_for(by_tier(2 * LATE_MS, ISOLATED_MS));
        let journal = self.cluster.client(id).get(&format!("/v1/journal?{PERIOD}")).ok();
        self.callers.log().journals_in_isolation.push(journal);
        install("key");
        self.probe_until("it is back", |call| gets(call, Outcome::Granted));
    }

    fn crash(&mut self, id: u64) {
        let metrics = self.scrape(id);
        let has_led = metrics.total("leasehold_operations_total", &[("outcome", "ok")]) > 0;
        self.last_metrics.push(metrics);
        let began_ms = now_ms();
        self.cluster.kill9(id);
        let time = Span::since(began_ms);
        self.callers.log().crashes.push(Crash { node: id, time, has_led });
        eprintln!("{}   node {id} is killed", Time(began_ms));
    }

    fn stop(&mut self, id: u64) {
        self.last_metrics.push(self.scrape(id));
        assert!(self.cluster.stop(id, TIMEOUT).success(), "node {id} stops");
        eprintln!("{}   node {id} has stopped", Time(now_ms()));
    }

    fn at_each_lock(&mut self, work: impl Fn(&mut Jobs<'_>) -> Option<()> + Sync) {
        let randoms = LOCKS.map(|_| self.random.fork());
        let work = &work;
        std::thread::scope(|scope| {
            for (lock, random) in LOCKS.into_iter().zip(randoms) {
                let mut jobs = self.jobs(lock, random);
                scope.spawn(move || work(&mut jobs));
            }
        });
    }

    fn probe_until(&mut self, what: &str, is_done: impl Fn(&Call) -> bool) {
        // The number of probes must not change what the seed draws later.
        let mut random = self.random.fork();
        within(TIMEOUT, what, || {
            std::thread::sleep(PAUSE);
            let call = self.jobs(random.pick(&LOCKS), random.fork()).probe()?;
            is_done(&call).then_some(())
        });
    }

    fn jobs(&self, lock: &'static str, random: Random) -> Jobs<'_> {
        let mut nodes = self.cluster.up();
        nodes.retain(|id| Some(*id) != self.frozen);
        Jobs { nodes, callers: &self.callers, cluster: &self.cluster, lock, random }
    }

    fn jobs_at(&mut self, lock: &'static str) -> Jobs<'_> {
        let random = self.random.fork();
        self.jobs(lock, random)
    }

    /// Repeats a request while an election hinders it.
    fn as_admin(&self, send: impl Fn(&mut Client) -> Response) -> Response {
        within(TIMEOUT, "the admin gets an answer", || {
            let answer = send(&mut self.cluster.client(self.cluster.leader()));
            (answer.status < 500).then_some(answer)
        })
    }

    fn note(&self, name: &'static str, began_ms: u64) {
        self.callers.log().actions.push(Action { name, lock: None, time: Span::since(began_ms) });
    }

    fn scrape(&self, id: u64) -> Response {
        self.cluster.client(id).get("/metrics")
    }
}

fn sleep_until(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms.saturating_sub(now_ms())));
}
