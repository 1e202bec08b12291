//! Wall clock jumps. No guarantee depends on the wall clock.

use std::time::{Duration, Instant};

use leasehold_harness::{Cluster, WallClock, ahead, by_tier, json, within};

use super::trial::{Trial, nodes, trial};
use crate::TIMEOUT;

/// One step, in seconds.
const HOUR: i64 = 3_600;
/// The tolerance: far below a step, far above scheduling delays.
const CLOSE: Duration = Duration::from_secs(600);
/// Longer than any trial and shorter than a step.
const TTL: Duration = Duration::from_secs(1_800);

#[test]
#[ignore = "needs libfaketime"]
fn the_wall_clock_of_each_node_jumps_by_an_hour() {
    let clocks: [WallClock; 3] = Default::default();
    let mut nodes = nodes();
    for (id, clock) in (1..).zip(&clocks) {
        for (name, value) in clock.environment() {
            nodes = nodes.with(id, name, &value);
        }
    }
    trial(&nodes, |trial| {
        let lease = Unrenewed::open(trial.cluster);
        while trial.goes_on() {
            for (id, clock) in (1..).zip(&clocks) {
                for step in [HOUR, -HOUR] {
                    clock.step(step);
                    only_the_wall_clock_moved(clock, step);
                    await_step(trial.cluster, id, step);
                    lease.counts_on(trial.cluster);
                    if step == HOUR && (id == 1 || trial.random.chance(by_tier(0, 30))) {
                        fail_over(trial);
                    }
                }
                clock.step(0);
            }
            trial.progress("after all clocks have jumped");
        }
        lease.end(trial.cluster);
    });
}

/// Makes a new leader continue from this leader's timestamps.
fn fail_over(trial: &mut Trial<'_>) {
    let leader = trial.cluster.leader();
    trial.cluster.kill9(leader);
    trial.progress("after a leader was killed whose clock may be wrong");
    trial.cluster.restart(leader);
}

/// Asserts that libfaketime leaves the monotonic clocks alone.
#[track_caller]
fn only_the_wall_clock_moved(clock: &WallClock, step: i64) {
    let [before, stepped, after] = clock.show();
    let order = before.monotonic < stepped.monotonic && stepped.monotonic < after.monotonic;
    let boot = before.boot < stepped.boot && stepped.boot < after.boot;
    assert!(order && boot, "{before:?} {stepped:?} {after:?}");
    let moved = stepped.wall.abs_diff(before.wall);
    let expected = Duration::from_secs(step.unsigned_abs());
    assert!(moved.abs_diff(expected) < CLOSE, "{moved:?} and not {expected:?}");
}

/// Waits until the node's `Date` header shows the step.
#[track_caller]
fn await_step(cluster: &Cluster, id: u64, step: i64) {
    within(TIMEOUT, "the node has seen its clock jump", || {
        let ahead = ahead(cluster.client(id).get("/livez").header("date")?)?;
        (ahead.abs_diff(step) < CLOSE.as_secs()).then_some(())
    });
}

/// An unrenewed lease. Its remaining time shows which clock the service uses.
struct Unrenewed {
    id: String,
}

impl Unrenewed {
    fn open(cluster: &Cluster) -> Self {
        let ttl_ms = TTL.as_millis() as u64;
        let body = json!({"client_id": "nobody", "ttl_ms": ttl_ms});
        let mut client = cluster.client(cluster.leader());
        let opened = client.post("/v1/leases", &body).ok();
        Self { id: opened["lease_id"].as_str().expect("an id").to_owned() }
    }

    fn end(&self, cluster: &Cluster) {
        let path = format!("/v1/leases/{}", self.id);
        within(TIMEOUT, "the lease is ended", || {
            let answer = cluster.client(cluster.leader()).call("DELETE", &path, &[], b"");
            (answer.status != 503).then(|| answer.ok())
        });
    }

    /// The remaining time. Panics if a jump ended the lease.
    #[track_caller]
    fn left(&self, cluster: &Cluster) -> Duration {
        let path = format!("/v1/leases/{}", self.id);
        within(TIMEOUT, "the service tells of a lease", || {
            let answer = cluster.client(cluster.leader()).get(&path);
            if answer.status == 503 {
                return None;
            }
            let left = answer.ok()["earliest_end_in_ms"].as_u64().expect("a number");
            Some(Duration::from_millis(left))
        })
    }

    /// Asserts that the remaining time falls no faster than real time.
    #[track_caller]
    fn counts_on(&self, cluster: &Cluster) {
        let (began, before) = (Instant::now(), self.left(cluster));
        let after = self.left(cluster);
        let most = began.elapsed() + Duration::from_millis(1);
        assert!(before.saturating_sub(after) <= most, "{before:?} became {after:?} in {most:?}");
        assert!(before <= TTL && after <= TTL, "{before:?} {after:?}");
        assert!(after > TTL / 2, "{after:?} is left of what nobody could have used up");
    }
}
