//! The troubles of a night, one after the other. Each ends with a cluster that grants.

use std::time::Duration;

use leasehold_client::wire::api::Time;
use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Client, Cluster, Nodes, Random, Response, Value, by_tier, enforced, free_ports, json,
    leasehold_bin, slow_sync, within,
};
use tempfile::TempDir;

use super::callers::{Callers, Jobs, PAUSE, QUEUE_MAX, RULED_JOBS};
use super::log::{Action, Call, Gaps, Log, Outage, Outcome, Span, items, now_ms, text};
use super::{LOCKS, PERIOD};
use crate::PATIENCE;
use crate::faults::{members, trial};

/// Some of it remains when the checker has allowed for the sampling at both ends.
const OUTAGE_MS: u64 = 3_200;
/// A leader serves so long before its crash. The checker would notice an outage in that time.
const UNRECORDED_MS: u64 = 4_500;
/// A shorter standstill than 5 s is no outage.
const STANDSTILL_MS: u64 = 6_000;
/// The longest calm time. With it, the faults of a long night fall into all parts of a minute.
const CALM_MS_MAX: u64 = 20_000;
/// Only an unplanned election or a stall spoils a step, and not so often in a row.
const REPEATS_MAX: usize = 5;
/// A night replaces at most two of its three members.
const NODE_ID_MAX: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Queues,
    Freeze,
    BadCredentials,
    ForcedReleases,
    Calm,
    HandOver,
    CrashLeader,
    CrashAll,
    StopAll,
    LoseQuorum,
    ReplaceMember,
    IsolateFollower,
    FreezeAll,
    HoldSyncs,
    FloodRules,
}

pub(super) struct Night {
    pub(super) cluster: Cluster,
    pub(super) callers: Callers,
    nodes: Nodes,
    random: Random,
    bad_secrets: Vec<String>,
    /// The last `/metrics` of each process that has ended.
    last_metrics: Vec<Response>,
    secrets: TempDir,
}

impl Step {
    const WORK: [Self; 4] =
        [Self::Queues, Self::Freeze, Self::BadCredentials, Self::ForcedReleases];

    pub(super) fn draw(size: u64, random: &mut Random) -> Vec<Self> {
        let mut steps = Self::WORK.to_vec();
        steps.extend([Self::CrashLeader, Self::FloodRules]);
        if size == 1 {
            steps.push(Self::FreezeAll);
        }
        steps.extend(by_tier(None, Some(Self::HoldSyncs)));
        if size > 1 {
            steps.extend([Self::HandOver, Self::LoseQuorum, Self::ReplaceMember]);
            steps.extend(by_tier(None, Some(Self::IsolateFollower)));
        }
        let slow = random.some_of(&[Self::Calm, Self::Calm, Self::CrashAll, Self::StopAll], 60);
        steps.extend(by_tier(Vec::new(), slow));
        random.shuffled(steps)
    }

    /// The work that has left nothing to compare at some lock.
    pub(super) fn unproven(log: &Log, gaps: &Gaps) -> Vec<Self> {
        let is_proven = |step: Self, lock: &str| {
            let counts = |call: &Call| call.lock == lock && !gaps.hide(call);
            let has = |outcome| log.calls.iter().any(|it| it.outcome == outcome && counts(it));
            match step {
                Self::Queues => has(Outcome::Shed) && log.waits.iter().any(|it| counts(&it.call)),
                Self::Freeze => has(Outcome::Denied),
                Self::BadCredentials => has(Outcome::BadCredential) && has(Outcome::Stranger),
                _ => log.actions.iter().any(|it| it.lock == Some(lock)),
            }
        };
        let is_unproven = |step: &Self| !LOCKS.iter().all(|lock| is_proven(*step, lock));
        Self::WORK.into_iter().filter(is_unproven).collect()
    }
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
            secrets,
        };
        night.bad_secrets = vec![
            night.credential(&json!({"role": "client", "principal": "old", "expires_in_ms": 1})),
            night.credential(&json!({"role": "client", "principal": "far", "scopes": ["far/"]})),
        ];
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

    pub(super) fn play(&mut self, step: Step) {
        eprintln!("{} {step:?}", Time(now_ms()));
        self.wait_for_starts();
        match step {
            Step::Queues => self.at_each_lock(|jobs| jobs.queue()),
            Step::Freeze => self.freeze(),
            Step::BadCredentials => {
                let secrets = self.bad_secrets.clone();
                self.at_each_lock(|jobs| jobs.fail_to_enter(&secrets));
            }
            Step::ForcedReleases => self.at_each_lock(|jobs| jobs.get_stuck()),
            Step::Calm => {
                let ms = self.random.below(CALM_MS_MAX);
                self.probe_for(ms);
            }
            Step::HandOver => self.hand_over(),
            Step::CrashLeader => {
                self.probe_for(UNRECORDED_MS);
                self.crash(self.cluster.leader());
            }
            Step::CrashAll => self.end_all(Self::crash),
            Step::StopAll => self.end_all(Self::stop),
            Step::LoseQuorum => self.lose_quorum(),
            Step::ReplaceMember => self.replace_member(),
            Step::IsolateFollower => self.isolate_follower(),
            Step::FreezeAll => self.freeze_all(),
            Step::HoldSyncs => self.hold_syncs(),
            Step::FloodRules => self.flood_rules(),
        }
        self.cluster.restart_all();
        self.probe_until("a lock is granted", |_, call| call.outcome == Outcome::Granted);
    }

    /// Repeats the work whose record the crashes have taken.
    pub(super) fn make_up_for_gaps(&mut self) {
        self.probe_until("the gaps have ended", |night, call| !night.gaps().hide(call));
        for _ in 0..REPEATS_MAX {
            let unproven = Step::unproven(&self.callers.log(), &self.gaps());
            unproven.into_iter().for_each(|step| self.play(step));
        }
    }

    /// Nobody can tell of a process that was killed before its first record.
    fn wait_for_starts(&self) {
        for id in self.cluster.up() {
            // A read fetches and saves what the members have sealed.
            self.cluster.client(id).get("/v1/journal?kind=start");
        }
    }

    fn probe_for(&mut self, ms: u64) {
        let end_ms = now_ms() + ms;
        self.probe_until("the time is over", |_, call| call.time.to >= end_ms);
    }

    fn freeze(&mut self) {
        let binding = enforced("hours", "**", json!({"maintenance": ["00:00-24:00"]}));
        let began_ms = now_ms();
        let bound = self.as_admin(|client| client.bind_over("freeze", None, &binding));
        // An attempt without an answer may have made it.
        assert!(matches!(bound.status, 200 | 412), "{bound}");
        self.note("set_binding", began_ms);
        self.at_each_lock(|jobs| jobs.probe().map(drop));
        let began_ms = now_ms();
        self.as_admin(|it| it.call("DELETE", "/v1/bindings/freeze", &[("If-Match", "*")], b""));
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
        let random = self.random.fork();
        self.jobs(LOCKS[0], random).break_rules();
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
        let random = self.random.fork();
        let mut jobs = self.jobs(LOCKS[2], random);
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

    fn end_all(&mut self, end: fn(&mut Self, u64)) {
        let witnesses = self.random.shuffled(self.cluster.up());
        witnesses.iter().for_each(|id| end(self, *id));
        let began_ms = now_ms();
        std::thread::sleep(Duration::from_millis(OUTAGE_MS));
        self.callers.log().outages.push(Outage { time: Span::since(began_ms), witnesses });
    }

    fn lose_quorum(&mut self) {
        let survivor = self.random.pick(&self.cluster.up());
        for id in self.cluster.others(survivor) {
            if self.random.chance(50) { self.crash(id) } else { self.stop(id) }
        }
        self.probe_until("the survivor has no leader", |_, call| call.outcome == Outcome::NoLeader);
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

        let id = ids[ids.len() - 1] + 1;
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
        self.probe_until("it is cut off", |_, call| gets(call, Outcome::NoLeader));
        self.probe_for(2 * UNRECORDED_MS);
        let journal = self.cluster.client(id).get(&format!("/v1/journal?{PERIOD}")).ok();
        self.callers.log().journals_in_isolation.push(journal);
        install("key");
        self.probe_until("it is back", |_, call| gets(call, Outcome::Granted));
    }

    fn crash(&mut self, id: u64) {
        self.last_metrics.push(self.scrape(id));
        let began_ms = now_ms();
        self.cluster.kill9(id);
        self.callers.log().crashes.push((id, Span::since(began_ms)));
        eprintln!("{}   node {id} is killed", Time(began_ms));
    }

    fn stop(&mut self, id: u64) {
        self.last_metrics.push(self.scrape(id));
        assert!(self.cluster.stop(id, PATIENCE).success(), "node {id} stops");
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

    fn probe_until(&mut self, what: &str, is_done: impl Fn(&Self, &Call) -> bool) {
        // The number of probes must not change what the seed draws later.
        let mut random = self.random.fork();
        within(PATIENCE, what, || {
            std::thread::sleep(PAUSE);
            let call = self.jobs(random.pick(&LOCKS), random.fork()).probe()?;
            is_done(self, &call).then_some(())
        });
    }

    fn jobs(&self, lock: &'static str, random: Random) -> Jobs<'_> {
        Jobs { callers: &self.callers, cluster: &self.cluster, lock, random }
    }

    /// Repeats a request while an election hinders it.
    fn as_admin(&self, send: impl Fn(&mut Client) -> Response) -> Response {
        within(PATIENCE, "the admin gets an answer", || {
            let answer = send(&mut self.cluster.client(self.cluster.leader()));
            (answer.status < 500).then_some(answer)
        })
    }

    fn note(&self, name: &'static str, began_ms: u64) {
        self.callers.log().actions.push(Action { name, lock: None, time: Span::since(began_ms) });
    }

    fn gaps(&self) -> Gaps {
        Gaps::of(&self.as_admin(|client| client.get(&format!("/v1/journal?{PERIOD}"))).ok())
    }

    fn scrape(&self, id: u64) -> Response {
        self.cluster.client(id).get("/metrics")
    }
}
