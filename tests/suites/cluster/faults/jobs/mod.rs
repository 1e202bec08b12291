//! Scheduled jobs on machines with skewed clocks, and the promise that no tick runs twice.
//!
//! The `machines` note what they have done and were told. The `checker` compares that with the events.
//!
//! A restore, or the loss of a majority's logs, would make the service forget runs. No trial with jobs
//! has such a fault, so the checker excuses none.

mod checker;
mod machines;

use std::sync::Mutex;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Instant;

use leasehold_harness::{About, Cluster, Random, Value, within};

use super::scene::Scene;
use super::workload::PREFIX;
use crate::TIMEOUT;

const MACHINES: usize = 3;

pub(super) type Notes = Mutex<Vec<(Job, Note)>>;

/// A job, named for what keeps its ticks from running twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    DueTime,
    Period,
    /// As `Period`, but a tick may run again until it has succeeded.
    UntilSuccess,
}

impl Job {
    const ALL: [Self; 3] = [Self::DueTime, Self::Period, Self::UntilSuccess];

    /// It is in the workers' domain, and so meets their policies and their hold target.
    fn resource(self) -> String {
        format!("{PREFIX}job/{self:?}")
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Note {
    /// A machine has begun the work of a tick. It then reports `outcome`, or else crashes.
    Worked { tick: u64, token: u64, outcome: Option<&'static str> },
    /// A machine was told that it would repeat the run with this token.
    Refused { token: u64 },
}

/// Starts each job on each machine. They end with the trial.
pub(super) fn start<'a>(
    scope: &'a Scope<'a, '_>,
    scene: &'a Scene,
    mut random: Random,
) -> Vec<ScopedJoinHandle<'a, ()>> {
    let began = Instant::now();
    let all = Job::ALL.into_iter().flat_map(|job| (0..MACHINES).map(move |number| (job, number)));
    all.map(|(job, number)| {
        let random = random.fork();
        scope.spawn(move || machines::follow_schedule(scene, job, number, began, random))
    })
    .collect()
}

/// Call it when all grants have ended.
pub(super) fn judge(cluster: &Cluster, scene: &Scene, events: &[Value]) {
    let all_notes = scene.job_notes.lock().expect("no test thread panicked");
    for job in Job::ALL {
        let resource = job.resource();
        let notes = Vec::from_iter(all_notes.iter().filter(|it| it.0 == job).map(|it| it.1));
        let ends = checker::Ends::of(events.iter().filter(|it| it["resource"] == resource));
        for (token, verdict) in ends.breaches(job, &notes) {
            let about = About::grant(token).on(&resource);
            scene.history.broken(about, format!("{resource}: {verdict}"));
        }
        let newest = ends.remembered_runs();
        for id in cluster.up() {
            within(TIMEOUT, &format!("node {id} has the runs {newest:?} of {resource}"), || {
                (remembered_runs(cluster, id, &resource)? == newest).then_some(())
            });
        }
    }
}

/// The tokens of a job's runs by a node's own state, newest first.
fn remembered_runs(cluster: &Cluster, id: u64, resource: &str) -> Option<Vec<u64>> {
    let path = format!("/v1/jobs?resource={resource}&consistency=stale");
    let page = cluster.node(id).try_client().ok()?.try_call("GET", &path, &[], b"").ok()?.json();
    let runs = page["items"].as_array()?.iter().filter_map(|job| job["runs"].as_array());
    runs.flatten().map(|run| run["token"].as_u64()).collect()
}
