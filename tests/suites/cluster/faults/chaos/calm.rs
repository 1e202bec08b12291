//! After a storm, the service must grant again by itself, or have said what to do.

use std::process::ExitStatus;

use leasehold_harness::{Value, leasehold_bin, within};

use super::Chaos;
use crate::PATIENCE;
use crate::faults::members::change;

const REFUSED: i32 = 70;
const DISK_FAILED: i32 = 74;
const BARRED: i32 = 80;

impl Chaos<'_, '_> {
    pub(super) fn calm(&mut self, put_back: Option<u64>) {
        self.site.heal();
        self.supervise(put_back);
        // Only now: that is safe only while another node has the later entries.
        if let Some(id) = put_back {
            self.older[&id].put(self.trial.cluster.node(id).data_dir());
        }
        while let Some(id) = within(PATIENCE, "three voters are fit, or one is refused", || {
            self.supervise(None);
            self.unfit.pop_first().map(Some).or_else(|| self.are_all_fit().then_some(None))
        }) {
            self.replace(id);
        }
        self.sick_disks.clear();
        for mut clone in std::mem::take(&mut self.clones) {
            if clone.has_ended() {
                self.tell_end_of_clone(clone.finish_stop(PATIENCE));
            }
        }
        self.harmed = None;
        self.tell("Calm", format_args!("members {:?}", self.trial.cluster.ids()));
    }

    pub(super) fn tell_end_of_clone(&mut self, status: ExitStatus) {
        let kind = if status.code() == Some(BARRED) { "CloneBarred" } else { "CloneEnded" };
        self.tell(kind, format_args!("{status}"));
    }

    /// Starts the nodes that have ended, as systemd would, until clients get locks.
    fn supervise(&mut self, except: Option<u64>) {
        let before = self.trial.grants();
        within(PATIENCE, "locks are granted in the calm", || {
            for id in self.trial.cluster.ids() {
                if Some(id) != except && !self.runs(id) && !self.unfit.contains(&id) {
                    self.start(id);
                }
            }
            assert!(self.unfit.len() <= 1, "{:?} refuse to run, and one was harmed", self.unfit);
            (self.trial.grants() >= before + 20).then_some(())
        });
    }

    /// Whether the node runs. If it has ended by itself, it must have had a reason.
    pub(super) fn runs(&mut self, id: u64) -> bool {
        let cluster = &mut *self.trial.cluster;
        if cluster.up().contains(&id) && cluster.node_mut(id).has_ended() {
            let (code, log) = (cluster.ended(id, PATIENCE).code(), cluster.node(id).read_log());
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
            assert!(matches!(code, Some(REFUSED | BARRED)), "node {id} ended with {code:?}");
            assert!(said.contains(" remove "), "node {id} does not say what to do");
            assert_eq!(self.harmed, Some(id), "nothing has happened to its files");
            self.unfit.insert(id);
        }
    }

    /// A new member takes over the machine, with a new id and an empty directory.
    fn replace(&mut self, gone: u64) {
        self.last_id += 1;
        let (id, place) = (self.last_id, self.places.remove(&gone).expect("a member"));
        self.tell("Replace", format_args!("node {gone} by {id}"));
        let (network, is_crashed) = (&self.site.network, self.below(3) == 0);
        let cluster = &mut *self.trial.cluster;
        change(cluster, "remove", gone, |role| role.is_none());
        let new = self.site.nodes(leasehold_bin()).builder(place, id);
        let new = new.flag("--advertise-peer", self.site.name(place));
        let new = new.flag("--join", network.peer(self.places[&cluster.leader()])).start();
        if is_crashed {
            let leader = cluster.leader();
            cluster.kill9(leader);
            cluster.restart(leader);
        }
        change(cluster, "promote", id, |role| matches!(role, Some("follower" | "leader")));
        cluster.exchange(gone, id, new);
        self.places.insert(id, place);
        self.older.remove(&gone);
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
        cluster.up().len() == 3 && cluster.up().iter().all(|id| agrees(id) == Some(true))
    }
}
