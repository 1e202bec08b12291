//! Checks the observed lifetimes of unrenewed leases.
//!
//! All instants come from the test process. A sample was true at some instant between request and
//! response, so each comparison uses the end that favours the service. Only upper bounds have
//! slack.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The TTL that every lease begins with.
pub(crate) const TTL: Duration = Duration::from_secs(10);
/// The longest default election: voters wait one maximum timeout after the last heartbeat, and a
/// candidate waits another.
pub(crate) const ELECTION: Duration = Duration::from_millis(2 * 800);
/// The time to commit and show an expiry. The longest gap between samples is added for machine
/// load.
const SLACK: Duration = Duration::from_millis(1_200);
/// An outage of at least this length gives clients a third of a TTL to renew.
const FAIR_CHANCE_AFTER: Duration = Duration::from_secs(1);

/// One sample of a lease's status.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(crate) node: u64,
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    /// A stale read, which may show an ended lease as alive.
    pub(crate) stale: bool,
    /// `None` after the lease has ended.
    pub(crate) ends: Option<Ends>,
}

/// The reported bounds on the remaining time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ends {
    pub(crate) earliest: Duration,
    pub(crate) latest: Duration,
}

/// The observations of one lease.
#[derive(Debug, Clone)]
pub(crate) struct Lifetime {
    /// The instants of the acquire, or of the renewal that shortened the TTL.
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    /// The current TTL. A new leader restores the longest TTL that the lease ever had.
    pub(crate) ttl: Duration,
    pub(crate) samples: Vec<Sample>,
    /// When the next waiter received its grant.
    pub(crate) succeeded: Option<Instant>,
}

/// The observed leaders, and the outage time that each added to deadlines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leaderships {
    /// When each leader was first seen, which is after its takeover.
    pub(crate) seen: Vec<(Instant, u64)>,
    /// Samples of each node's outage counter. A restart resets it.
    pub(crate) outages: BTreeMap<u64, Vec<(Instant, Duration)>>,
    known: BTreeSet<Leadership>,
}

/// Identifies a leadership: the node, its address in this run, and its takeover count.
pub(crate) type Leadership = (u64, SocketAddr, u64);

impl Lifetime {
    pub(crate) fn new(sent: Instant, received: Instant) -> Self {
        Self { sent, received, ttl: TTL, samples: Vec::new(), succeeded: None }
    }

    /// Restarts the observation with a shorter TTL.
    pub(crate) fn shortened(&mut self, sent: Instant, received: Instant, ttl: Duration) {
        *self = Self { ttl, ..Self::new(sent, received) };
    }

    /// The first instant at which it was known to have ended.
    pub(crate) fn ended_by(&self) -> Option<Instant> {
        let samples = self.samples.iter().filter(|sample| sample.ends.is_none());
        samples.map(|sample| sample.received).chain(self.succeeded).min()
    }

    /// The last instant at which the lease was certainly alive.
    fn lived_at(&self) -> Instant {
        let fresh = self.alive().filter(|(sample, _)| !sample.stale);
        fresh.map(|(sample, _)| sample.sent).fold(self.sent, Instant::max)
    }

    /// The longest gap between linearizable samples after `from`.
    fn stutter(&self, from: Instant) -> Duration {
        let fresh = self.samples.iter().filter(|sample| !sample.stale && sample.sent >= from);
        let mut samples: Vec<Instant> = fresh.map(|sample| sample.received).chain([from]).collect();
        samples.sort_unstable();
        samples.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    pub(crate) fn alive(&self) -> impl Iterator<Item = (&Sample, Ends)> {
        self.samples.iter().filter_map(|sample| Some((sample, sample.ends?)))
    }
}

impl Leaderships {
    /// Records a sample of a node's metrics.
    pub(crate) fn record(
        &mut self,
        node: u64,
        at: Instant,
        leads: Option<Leadership>,
        outages: Duration,
    ) {
        self.outages.entry(node).or_default().push((at, outages));
        if leads.is_some_and(|reign| self.known.insert(reign)) {
            self.seen.push((at, node));
        }
    }

    /// The last leader seen by `at`, and when it was first seen.
    fn current(&self, at: Instant) -> Option<(Instant, u64)> {
        self.seen.iter().copied().filter(|(seen, _)| *seen <= at).max()
    }

    /// The time by which a leader's outages may have extended leases. The counter may lag a little.
    fn added(&self, node: u64, from: Instant, to: Instant) -> Duration {
        let samples = self.outages.get(&node).map_or(&[][..], Vec::as_slice);
        let sum = |at: Instant| {
            let before = samples.iter().filter(|(when, _)| *when <= at);
            before.map(|(_, sum)| *sum).next_back().unwrap_or_default()
        };
        let added = sum(to).saturating_sub(sum(from));
        if added >= FAIR_CHANCE_AFTER { added + TTL / 3 } else { added }
    }
}

/// Describes every violated guarantee. An end that is up to `grace` late passes.
pub(crate) fn breaches(
    name: &str,
    life: &Lifetime,
    leaders: &Leaderships,
    grace: Duration,
) -> Vec<String> {
    let Some(ended_by) = life.ended_by() else { return vec![format!("{name}: never ended")] };
    let (mut found, lived_at) = (Vec::new(), life.lived_at());
    let mut judge = |kept: bool, what: String| {
        if !kept {
            found.push(format!("{name}: {what}"));
        }
    };
    let lived = ended_by.saturating_duration_since(life.sent);
    judge(lived >= life.ttl, format!("freed {lived:?} after it was asked for"));
    judge(lived_at <= ended_by, "seen alive after it was seen to have ended".to_owned());

    let change = leaders.current(ended_by).filter(|(seen, _)| *seen > life.received);
    let settled = change.map_or(life.received, |(seen, _)| seen);
    let leader = leaders.current(ended_by).map_or(0, |(_, node)| node);
    let added = |from| leaders.added(leader, from, ended_by);
    let after = lived_at.saturating_duration_since(settled);
    let slack = SLACK + life.stutter(settled) + grace;
    let election = change.map_or(Duration::ZERO, |_| ELECTION);
    // Also after a shorter TTL: the deadline of the acquire stands.
    let most = TTL + election + added(settled) + slack;
    judge(after <= most, format!("alive {after:?} after the last change of leader, not {most:?}"));

    for (sample, Ends { earliest, latest }) in life.alive() {
        let node = sample.node;
        judge(
            earliest.is_zero() || sample.sent + earliest <= ended_by,
            format!(
                "node {node} promised {earliest:?}, and it ended {:?} later",
                ended_by.saturating_duration_since(sample.sent)
            ),
        );
        judge(
            earliest <= TTL && earliest <= latest && latest <= TTL + ELECTION,
            format!("node {node} says that it ends in {earliest:?} to {latest:?}"),
        );
        // A leader change voids earlier upper bounds.
        if sample.sent < settled {
            continue;
        }
        let left = lived_at.saturating_duration_since(sample.received);
        // Only the leader knows the elapsed time.
        let counted = (!sample.stale).then_some(("as the leader counts", earliest));
        for (what, end) in counted.into_iter().chain([("at the latest", latest)]) {
            let most = end + added(sample.sent) + slack;
            judge(left <= most, format!("node {node} said {end:?} {what}, and it lived {left:?}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn sample(at: Instant, ends: Option<(Duration, Duration)>) -> Sample {
        let ends = ends.map(|(earliest, latest)| Ends { earliest, latest });
        Sample { node: 1, sent: at, received: at + S / 100, stale: false, ends }
    }

    /// A lease sampled every second that ends after `seconds`.
    fn life(start: Instant, seconds: u32) -> Lifetime {
        let mut life = Lifetime::new(start, start + S / 100);
        for at in 0..seconds {
            let left = TTL.saturating_sub(at * S);
            life.samples.push(sample(start + at * S, Some((left, TTL + ELECTION))));
        }
        life.samples.push(sample(start + seconds * S, None));
        life
    }

    fn breaches(name: &str, life: &Lifetime, leaders: &Leaderships) -> Vec<String> {
        super::breaches(name, life, leaders, Duration::ZERO)
    }

    #[track_caller]
    fn assert_found(life: &Lifetime, leaders: &Leaderships, words: &str) {
        let found = breaches("r", life, leaders);
        assert!(found.iter().any(|breach| breach.contains(words)), "{found:?}");
    }

    #[test]
    fn a_lease_that_ends_after_its_ttl_breaks_nothing() {
        let start = Instant::now();
        assert_eq!(breaches("r", &life(start, 10), &Leaderships::default()), [""; 0]);
        assert_eq!(breaches("r", &life(start, 12), &Leaderships::default()), [""; 0]);
    }

    #[test]
    fn a_lease_of_a_shorter_ttl_ends_between_that_and_its_longest() {
        let start = Instant::now();
        let kept = Lifetime { ttl: 3 * S, ..life(start, 10) };
        assert_eq!(breaches("r", &kept, &Leaderships::default()), [""; 0]);
        let short = Lifetime { ttl: 3 * S, ..life(start, 14) };
        assert_found(&short, &Leaderships::default(), "after the last change of leader");
        let changed = Leaderships { seen: vec![(start + S, 2)], ..Leaderships::default() };
        let restarted = Lifetime { ttl: 3 * S, ..life(start, 12) };
        assert_eq!(breaches("r", &restarted, &changed), [""; 0]);
        let mut early = life(start, 2);
        early.ttl = 3 * S;
        assert_found(&early, &Leaderships::default(), "freed 2.01s after");
    }

    #[test]
    fn one_that_ends_early_or_never_is_found() {
        let start = Instant::now();
        assert_found(&life(start, 9), &Leaderships::default(), "freed 9.01s after");
        let mut forever = life(start, 10);
        forever.samples.pop();
        assert_found(&forever, &Leaderships::default(), "never ended");
        let mut passed_on = life(start, 10);
        passed_on.succeeded = Some(start + 5 * S);
        assert_found(&passed_on, &Leaderships::default(), "freed 5s after");
        assert_found(&passed_on, &Leaderships::default(), "alive after");
    }

    #[test]
    fn one_that_lives_too_long_is_found_unless_a_leader_changed_or_could_not_serve() {
        let start = Instant::now();
        let mut long = life(start, 19);
        for sample in &mut long.samples {
            sample.ends = sample.ends.map(|ends| Ends { earliest: Duration::ZERO, ..ends });
        }
        assert_found(&long, &Leaderships::default(), "after the last change of leader");
        assert_found(&long, &Leaderships::default(), "at the latest");
        assert_found(&long, &Leaderships::default(), "as the leader counts");
        let outages = BTreeMap::from([(1, vec![(start, S), (start + 2 * S, 9 * S)])]);
        let seen = vec![(start - S, 1)];
        let out = Leaderships { seen, outages, ..Leaderships::default() };
        assert!(!breaches("r", &long, &out).iter().any(|breach| breach.contains("last change")));
        let changed = Leaderships { seen: vec![(start + 6 * S, 2)], ..Leaderships::default() };
        let found = breaches("r", &long, &changed);
        assert!(!found.iter().any(|breach| breach.contains("last change")), "{found:?}");
    }

    #[test]
    fn a_reign_is_seen_once_and_another_one_of_the_same_node_as_another() {
        let (start, mut leaders) = (Instant::now(), Leaderships::default());
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        for (seconds, leads) in
            [(0, None), (1, Some(at(1))), (2, Some(at(1))), (3, None), (4, Some(at(2)))]
        {
            leaders.record(7, start + seconds * S, leads.map(|at| (7, at, 1)), seconds * S);
        }
        assert_eq!(leaders.seen, [(start + S, 7), (start + 4 * S, 7)]);
        assert_eq!(leaders.current(start + 3 * S), Some((start + S, 7)));
        assert_eq!(leaders.current(start), None);
        assert_eq!(leaders.added(7, start, start + S / 2), Duration::ZERO);
        assert_eq!(leaders.added(7, start, start + 2 * S), 2 * S + TTL / 3);
    }

    #[test]
    fn what_a_node_that_is_behind_says_is_a_promise_but_no_sign_of_life() {
        let start = Instant::now();
        let mut behind = life(start, 10);
        let ends = Some((Duration::ZERO, TTL + ELECTION));
        behind.samples.push(Sample { stale: true, ..sample(start + 11 * S, ends) });
        assert_eq!(breaches("r", &behind, &Leaderships::default()), [""; 0]);
        behind.samples.push(Sample { stale: true, ..sample(start + 9 * S, Some((5 * S, 5 * S))) });
        assert_found(&behind, &Leaderships::default(), "promised 5s");
    }

    #[test]
    fn promises_that_are_not_kept_are_found() {
        let start = Instant::now();
        let mut vain = life(start, 11);
        vain.samples[5].ends = Some(Ends { earliest: 8 * S, latest: 8 * S });
        assert_found(&vain, &Leaderships::default(), "promised 8s");
        vain.samples[5].ends = Some(Ends { earliest: S, latest: 20 * S });
        assert_found(&vain, &Leaderships::default(), "ends in 1s to 20s");
        let mut late = life(start, 14);
        late.samples[5].ends = Some(Ends { earliest: S, latest: S });
        assert_found(&late, &Leaderships::default(), "said 1s at the latest");
    }
}
