//! After a storm or an operation, the service must serve again by itself, while the load goes on.
//!
//! The only help is a supervisor that starts the nodes that have ended. Afterwards an operator replaces
//! a member that has asked for it.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use leasehold_harness::{Value, ask, within};

use super::Chaos;
use crate::TIMEOUT;

/// Long enough for most workers to begin a request.
const CALM: Duration = Duration::from_millis(1_500);

const REFUSED: i32 = 70;
const DISK_FAILED: i32 = 74;
const BARRED: i32 = 80;

impl Chaos<'_, '_> {
    /// Call this when all faults have ended. `put_back` is the node that waits for its older files.
    pub(super) fn recover(&mut self, put_back: Option<u64>) {
        self.demand_service(
            &put_back.into_iter().collect(),
            self.bounds.recovery,
            "after the faults",
        );
        self.healed = Instant::now();
        // Only now: that is safe only while another node has the later entries.
        if let Some(id) = put_back {
            self.older[&id].put(self.trial.cluster.node(id).data_dir());
            self.demand_service(&BTreeSet::new(), self.bounds.recovery, "with an older copy");
        }
        while let Some(id) = within(TIMEOUT, "all voters are fit, or one is refused", || {
            self.supervise(&BTreeSet::new());
            self.unfit.pop_first().map(Some).or_else(|| self.are_all_fit().then_some(None))
        }) {
            self.replace_unfit(id);
        }
        self.sick_disks.clear();
        for mut clone in std::mem::take(&mut self.clones) {
            if clone.has_ended() {
                self.tell_end_of_clone(clone.finish_stop(TIMEOUT));
            }
        }
        self.harmed = None;
        self.calm();
    }

    /// Lets the load run undisturbed, until each waiter whose turn has come meanwhile has its answer.
    pub(super) fn calm(&mut self) {
        let history = &self.trial.scene.history;
        history.begin_calm(self.healed, self.bounds.answer);
        self.trial.progress("in the calm");
        self.trial.stay(CALM);
        let end = Instant::now();
        self.trial.until("the locks can be read", || history.owing_since(end).is_none());
        history.end_calm();
        self.supervise(&BTreeSet::new());
        self.tell("Calm", format_args!("members {:?}", self.trial.cluster.ids()));
    }

    /// Asserts that within `bound`, each member that is neither `broken` nor unfit is ready and grants.
    pub(super) fn demand_service(&mut self, broken: &BTreeSet<u64>, bound: Duration, when: &str) {
        self.supervise(broken);
        let began = Instant::now();
        let mut awaited = self.trial.cluster.ids();
        within(TIMEOUT, "the members can be asked", || {
            let is_last_chance = began.elapsed() > bound;
            self.supervise(broken);
            awaited.retain(|id| !broken.contains(id) && !self.unfit.contains(id));
            let refusal = |id: &u64| Some((*id, self.probe(*id).err()?.to_string()));
            let refusals: BTreeMap<u64, String> = awaited.iter().filter_map(refusal).collect();
            // The bounds leave out the compiler, whose time no setting decides.
            // While it compiles, each change of a binding makes a node name the reading of that instead.
            let compiles =
                |why: &str| why.contains(") to compile") || why.contains("policies to be read");
            let overdue = refusals.iter().find(|(_, why)| !compiles(why));
            // A broken leader hands over only if a quorum cannot connect to it, as the manual says.
            let is_shut_out_alone = !broken.is_empty()
                && refusals.len() == 1
                && refusals.values().all(|why| why.contains("cannot connect to its peer port"));
            if is_last_chance && is_shut_out_alone {
                self.tell("ShutOut", format_args!("nodes {:?}", refusals.keys()));
                return Some(());
            }
            if is_last_chance && let Some((id, why)) = overdue {
                self.tell_leaders();
                // An emptied member whose settings name only former members has nobody to refuse it.
                let waits_empty =
                    why.contains("this empty node") || why.contains("initial members");
                let is_emptied = self.harmed == Some(*id) && waits_empty;
                assert!(is_emptied, "node {id} does not serve within {bound:?} {when}: {why}");
                self.tell("WaitsEmpty", format_args!("node {id}"));
                self.unfit.insert(*id);
            }
            awaited.retain(|id| refusals.contains_key(id));
            awaited.is_empty().then_some(())
        });
        self.tell("Served", format_args!("within {:.1?} {when}", began.elapsed()));
    }

    fn tell_leaders(&mut self) {
        let mut leaders = self.trial.cluster.up();
        leaders.retain(|id| self.trial.cluster.leads(*id));
        self.tell("Overdue", format_args!("while the nodes {leaders:?} lead"));
    }

    /// Asks a node whether it is ready, and then for a lock that nobody else wants.
    fn probe(&self, id: u64) -> Result<(), Box<dyn Error>> {
        let cluster = &*self.trial.cluster;
        if !cluster.up().contains(&id) {
            return Err("it does not run".into());
        }
        let mut client = cluster.node(id).try_client()?.patient_for(self.bounds.answer)?;
        let mut answer = client.try_call("GET", "/readyz", &[], b"")?;
        if answer.status == 200 {
            let ttl_ms = self.mix.workload.ttl_min.as_millis() as u64;
            let request = ask(&format!("probe/{}", self.unique_name()), "probe", ttl_ms);
            answer = client.try_post("/v1/acquire-lock", &request)?;
        }
        match answer.status {
            200 => Ok(()),
            _ => Err(String::from_utf8_lossy(&answer.body).into()),
        }
    }

    pub(super) fn tell_end_of_clone(&mut self, status: ExitStatus) {
        let kind = if status.code() == Some(BARRED) { "CloneBarred" } else { "CloneEnded" };
        self.tell(kind, format_args!("{status}"));
    }

    /// Starts the nodes that have ended, as systemd would.
    fn supervise(&mut self, except: &BTreeSet<u64>) {
        for id in self.trial.cluster.ids() {
            if !except.contains(&id) && !self.runs(id) && !self.unfit.contains(&id) {
                self.start(id);
            }
        }
    }

    /// Whether the node runs. If it has ended by itself, it must have had a reason.
    pub(super) fn runs(&mut self, id: u64) -> bool {
        let cluster = &mut *self.trial.cluster;
        if cluster.up().contains(&id) && cluster.node_mut(id).has_ended() {
            let (code, log) = (cluster.ended(id, TIMEOUT).code(), cluster.node(id).read_log());
            self.heed(id, code, &log);
        }
        self.trial.cluster.up().contains(&id)
    }

    pub(super) fn start(&mut self, id: u64) {
        if let Err(refused) = self.trial.cluster.try_begin(id) {
            self.heed(id, refused.status.code(), &refused.output);
        }
    }

    fn heed(&mut self, id: u64, code: Option<i32>, output: &str) {
        let is_reason =
            |line: &&str| line.starts_with("leasehold: ") || line.contains("stopping at once");
        let said = output.lines().rfind(is_reason).unwrap_or_default();
        self.tell(&format!("Exit {}", code.unwrap_or(-1)), format_args!("node {id}: {said}"));
        // A start on a disk that still fails asks for a repair, and not for a new member.
        if code == Some(DISK_FAILED) || (code == Some(REFUSED) && said.ends_with("and start again"))
        {
            assert!(
                self.sick_disks.contains(&self.places[&id]),
                "nothing has happened to its disk"
            );
        } else {
            assert!(
                self.harmed == Some(id),
                "node {id} was sound, and exited with {code:?}: {said}"
            );
            assert!(matches!(code, Some(REFUSED | BARRED)), "node {id} ended with {code:?}");
            assert!(said.contains(" remove "), "node {id} does not say what to do");
            self.unfit.insert(id);
        }
    }

    /// Sometimes the leader crashes before the new member has its vote.
    fn replace_unfit(&mut self, gone: u64) {
        self.remove_member(gone);
        let id = self.add_learner();
        if self.below(3) == 0 {
            let leader = self.trial.cluster.leader();
            self.tell("Kill", format_args!("node {leader}, the leader"));
            self.trial.cluster.kill9(leader);
            self.demand_service(&BTreeSet::new(), self.bounds.recovery, "after the crash");
        }
        self.promote(id);
    }

    /// Every node is ready, and counts every other for a quorum.
    fn are_all_fit(&self) -> bool {
        let cluster = &*self.trial.cluster;
        let is_fit = |node: &Value| node["unfit"].is_null() && node["unreachable"].is_null();
        let agrees = |id: &u64| {
            let mut client = cluster.node(*id).try_client().ok()?;
            let mut get = |path| client.try_call("GET", path, &[], b"").ok();
            get("/readyz").filter(|it| it.status == 200)?;
            Some(get("/v1/cluster")?.json()["nodes"].as_array()?.iter().all(is_fit))
        };
        cluster.up() == cluster.ids() && cluster.up().iter().all(|id| agrees(id) == Some(true))
    }
}
