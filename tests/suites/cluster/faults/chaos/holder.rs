//! While a quorum can exchange packets, the cluster grants, and a renewing holder keeps its lock.

use std::time::{Duration, Instant};

use leasehold_harness::{Response, Roaming, Stop, ask, json, with};

use super::Chaos;
use super::storm::Fault;
use crate::TIMEOUT;
use crate::job::Job;

/// A holder's validity exceeds the time of a failover by about this much. It covers the pause between
/// two renewals.
const VALID_BEYOND_FAILOVER: Duration = Duration::from_millis(500);
const RENEW_EVERY: Duration = Duration::from_millis(100);

/// Whether these faults take one node at most.
pub(super) fn leaves_a_quorum(hand: &[Fault]) -> bool {
    let nodes_taken = |fault: &Fault| match fault {
        Fault::PacketLoss | Fault::Forgotten | Fault::DeadDns => 0,
        Fault::ClockStep | Fault::KeyRotation | Fault::Flood => 0,
        Fault::Kill | Fault::Freeze | Fault::Isolate | Fault::Cut | Fault::SmallMtu => 1,
        _ => 2,
    };
    hand.iter().map(nodes_taken).sum::<u32>() <= 1
}

impl Chaos<'_, '_> {
    pub(super) fn start_job(&self) -> Job {
        let ttl = format!("{}ms", self.job_ttl().as_millis());
        Job::start_with("holder/job", &self.trial.cluster.addresses(), &["--ttl", &ttl])
    }

    /// Call this while the faults are in force.
    pub(super) fn assert_served(&mut self, job: Job) {
        self.trial.stay(self.job_ttl());
        self.trial.progress("while a quorum works");
        job.finish();
        self.tell("LockKept", format_args!("by a job"));
    }

    /// A job survives an outage of almost half its TTL. Followers wait for up to two election time-outs
    /// for a leader that still answers pings, and then need one more.
    fn job_ttl(&self) -> Duration {
        Job::TTL.max(7 * self.mix.profile.election_max)
    }

    /// Takes the steps, and asserts that a holder whose validity just exceeds a failover keeps its lock.
    pub(super) fn beside_a_holder(&mut self, steps: impl FnOnce(&mut Self)) {
        // The service takes a tenth off the TTL.
        let ttl = (self.bounds.failover + VALID_BEYOND_FAILOVER) * 10 / 9;
        let request = ask("holder/operation", "holder", ttl.as_millis() as u64);
        let request = with(request, json!({"request_id": self.unique_name()}));
        let mut roaming = Roaming::by(self.trial.cluster.book());
        let grant = roaming.post("/v1/acquire-lock", &request, TIMEOUT).expect("an answer");

        // An attempt that hangs leaves time for others.
        roaming.try_for(ttl / 4);
        let stop = Stop::default();
        let longest_gap = std::thread::scope(|scope| {
            let holding = scope.spawn(|| hold(roaming, grant, &stop));
            let stopping = stop.on_drop();
            steps(self);
            drop(stopping);
            holding.join().expect("the holder has kept its lock")
        });
        self.tell("LockKept", format_args!("with at most {longest_gap:.1?} between renewals"));
    }
}

/// Renews until once after the stop, and releases. Returns the longest time without a renewal.
fn hold(mut roaming: Roaming, grant: Response, stop: &Stop) -> Duration {
    let body = json!({"resource": grant.ok()["resource"], "token": grant.token()});
    let mut last = grant;
    let mut longest_gap = Duration::ZERO;
    let mut is_over = false;
    while !is_over {
        is_over = stop.wait(RENEW_EVERY);
        let validity = last.valid_for();
        let until = last.sent + validity;
        let left = until.saturating_duration_since(Instant::now());
        let answer = roaming.post("/v1/renew-lock", &body, left);
        let Some(answer) = answer.filter(|answer| answer.received <= until) else {
            panic!(
                "an operation has ended a renewing holder: {body} got no renewal for {validity:?}"
            );
        };
        assert!(answer.status == 200, "an operation has ended a renewing holder: {answer}");
        longest_gap = longest_gap.max(answer.received - last.sent);
        last = answer;
    }
    roaming.post("/v1/release-lock", &body, TIMEOUT).expect("an answer").ok();
    longest_gap
}
