//! An expiry storm: many leases expire at once while other clients renew, acquire and release.
//!
//! [`Storm::run`] panics on a violated guarantee and returns only timings.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::{Client, Response, Stop, ask, ask_on, within};

/// Connections that acquire the expiring leases.
const FILLERS: usize = 4;
/// Operations in one request.
const BATCH: usize = 256;
/// Connections that renew the kept leases.
const KEEPERS: usize = 4;
/// Connections that acquire and release.
const LIVE: usize = 4;
/// Above the minimum TTL of a cluster.
const TTL_LEAST: Duration = Duration::from_secs(2);
/// Exceeded only if expiry hangs.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The parameters of a storm.
#[derive(Debug, Clone)]
pub struct Storm {
    /// How many leases end at once.
    pub left: usize,
    /// How many leases are kept. Each is renewed by its own call, three times per TTL.
    pub kept: usize,
    /// The TTL of the kept leases.
    pub kept_ttl: Duration,
    /// The time from the first acquire to the common deadline. It should cover all acquires.
    pub ends_in: Duration,
    /// The pause between two cycles of a client that acquires and releases.
    pub pause: Duration,
}

/// The timings of a storm.
#[derive(Debug, Clone)]
pub struct Timings {
    left: usize,
    /// The time to acquire the expiring leases.
    pub filled: Duration,
    /// The time from the deadline to the last expiry.
    pub ended: Duration,
    /// The longest that one keeper took to renew all of its leases.
    pub longest_round: Duration,
    /// Acquire latencies before the deadline; none if the filling took until then.
    pub before: Vec<Duration>,
    /// Acquire latencies during the storm.
    pub during: Vec<Duration>,
}

/// A lease that is renewed, and what it holds.
struct Kept {
    lease: String,
    resource: String,
    token: u64,
    opened: Instant,
}

/// A completed acquire.
struct Taken {
    sent: Instant,
    received: Instant,
}

impl Storm {
    /// Runs the storm with clients spread over `addresses`.
    #[track_caller]
    pub fn run(&self, addresses: &[SocketAddr]) -> Timings {
        let kept = self.open(addresses);
        let ends_at = Instant::now() + self.ends_in;
        let stop = &Stop::default();
        let at = |worker: usize| addresses[worker % addresses.len()];
        let timings = std::thread::scope(|scope| {
            let ending = stop.on_drop();
            let keep = |(worker, share)| scope.spawn(move || self.keep(at(worker), share, stop));
            let shares = kept.chunks(kept.len().div_ceil(KEEPERS).max(1));
            let keepers: Vec<_> = shares.enumerate().map(keep).collect();
            let filled = self.fill(addresses, ends_at);
            let calm_from = Instant::now();
            let live = |worker| scope.spawn(move || live(at(worker), worker, self.pause, stop));
            let live: Vec<_> = (0..LIVE).map(live).collect();
            self.await_deadline(addresses[0], ends_at);
            let mut client = Client::new(addresses[0]);
            within(TIMEOUT, "all that is left alone ends", || {
                let all_work = keepers.iter().all(|one| !one.is_finished());
                assert!(all_work && live.iter().all(|one| !one.is_finished()), "one gave up");
                none_left(&mut client).then_some(())
            });
            let ended_at = Instant::now();
            drop(ending);
            let rounds = keepers.into_iter().map(|one| one.join().expect("a keeper keeps all"));
            let longest_round = rounds.max().unwrap_or_default();
            let taken = live.into_iter().map(|one| one.join().expect("live acquires flow"));
            let taken: Vec<Taken> = taken.flatten().collect();
            let took = |wanted: &dyn Fn(&Taken) -> bool| -> Vec<Duration> {
                taken.iter().filter(|one| wanted(one)).map(|one| one.received - one.sent).collect()
            };
            Timings {
                left: self.left,
                filled,
                ended: ended_at - ends_at,
                longest_round,
                before: took(&|one| one.sent > calm_from && one.received < ends_at),
                during: took(&|one| one.received > ends_at && one.sent < ended_at),
            }
        });
        assert!(!timings.during.is_empty(), "nothing was acquired during the storm: {timings}");
        self.assert_right(addresses[0], &kept);
        timings
    }

    /// Opens the leases that are kept, each with a lock.
    fn open(&self, addresses: &[SocketAddr]) -> Vec<Kept> {
        let ttl_ms = self.kept_ttl.as_millis() as u64;
        let open = |worker: usize| {
            let mut client = Client::new(addresses[worker % addresses.len()]);
            let open = |i: usize| {
                let resource = format!("kept/{i}");
                let opened = Instant::now();
                let lease = client.open_lease("kept", ttl_ms);
                let token = client.acquire(&ask_on(&resource, "kept", &lease)).token();
                Kept { lease, resource, token, opened }
            };
            (worker..self.kept).step_by(KEEPERS).map(open).collect::<Vec<_>>()
        };
        std::thread::scope(|scope| {
            let opening: Vec<_> =
                (0..KEEPERS).map(|worker| scope.spawn(move || open(worker))).collect();
            opening.into_iter().flat_map(|one| one.join().expect("the leases open")).collect()
        })
    }

    /// Acquires the expiring leases, with TTLs that all end at `ends_at`.
    fn fill(&self, addresses: &[SocketAddr], ends_at: Instant) -> Duration {
        let begun = Instant::now();
        let next = AtomicUsize::new(0);
        let fill = |addr: SocketAddr| {
            let mut client = Client::new(addr);
            loop {
                let from = next.fetch_add(BATCH, Ordering::Relaxed);
                if from >= self.left {
                    return;
                }
                // On a slow machine the last ones end later.
                let ttl = ends_at.saturating_duration_since(Instant::now()).max(TTL_LEAST);
                let to = (from + BATCH).min(self.left);
                let names = (from..to).map(|i| format!("left/{i}"));
                client.acquire_all(names, "left", ttl.as_millis() as u64);
            }
        };
        std::thread::scope(|scope| {
            for worker in 0..FILLERS {
                scope.spawn(move || fill(addresses[worker % addresses.len()]));
            }
        });
        begun.elapsed()
    }

    /// Renews `share` until the storm ends. Returns the longest round.
    fn keep(&self, addr: SocketAddr, share: &[Kept], stop: &Stop) -> Duration {
        let mut client = Client::new(addr);
        let mut longest = Duration::ZERO;
        let mut renewed: Vec<Instant> = share.iter().map(|one| one.opened).collect();
        loop {
            let begun = Instant::now();
            for (one, renewed) in share.iter().zip(&mut renewed) {
                let answer = client.keep_alive(&one.lease);
                // The age tells a lease that ended early from a round that took too long.
                let (age, ttl) = (answer.received - *renewed, self.kept_ttl);
                assert_eq!(
                    answer.status, 200,
                    "a lease of {ttl:?} was lost {age:.1?} after its last renewal: {answer}"
                );
                *renewed = answer.sent;
            }
            longest = longest.max(begun.elapsed());
            if stop.wait((self.kept_ttl / 3).saturating_sub(begun.elapsed())) {
                return longest;
            }
        }
    }

    /// Sleeps until the deadline. Checks shortly before it that nothing expired early.
    fn await_deadline(&self, addr: SocketAddr, ends_at: Instant) {
        let left = || ends_at.saturating_duration_since(Instant::now());
        std::thread::sleep(left().saturating_sub(Duration::from_millis(500)));
        let answer = Client::new(addr).get("/v1/locks?limit=1");
        if answer.received < ends_at {
            let page = answer.ok();
            let all = (self.left + self.kept) as u64;
            assert!(page["total"].as_u64() >= Some(all), "some ended early: {page}");
        }
        std::thread::sleep(left());
    }

    /// Asserts that the kept locks are still held and that the others expired.
    fn assert_right(&self, addr: SocketAddr, kept: &[Kept]) {
        let mut client = Client::new(addr);
        for one in kept {
            client.keep_alive(&one.lease).ok();
            assert_eq!(client.holders(&one.resource), [one.token], "{}", one.resource);
        }
        let page = client.get("/v1/grants?client_id=left&limit=1000").ok();
        let records = page["items"].as_array().expect("a page has items");
        assert_eq!(records.len(), self.left.min(1_000), "{page}");
        for record in records {
            assert_eq!(record["how"], "expired", "{record}");
        }
    }
}

fn none_left(client: &mut Client) -> bool {
    let page = client.get("/v1/locks?limit=1&prefix=left/").ok();
    page["items"].as_array().is_some_and(Vec::is_empty)
}

/// Acquires and releases until the storm ends.
fn live(addr: SocketAddr, worker: usize, pause: Duration, stop: &Stop) -> Vec<Taken> {
    let mut client = Client::new(addr);
    let mut taken = Vec::new();
    while !stop.wait(pause) {
        let resource = format!("live/{worker}/{}", taken.len());
        let answer = client.acquire(&ask(&resource, "live", 60_000));
        client.let_go(&resource, answer.token());
        let Response { sent, received, .. } = answer;
        taken.push(Taken { sent, received });
    }
    taken
}

impl Timings {
    /// The acquire P99 during the storm divided by the P99 before it.
    pub fn p99_ratio(&self) -> f64 {
        quantile(&self.during, 0.99).as_secs_f64() / quantile(&self.before, 0.99).as_secs_f64()
    }
}

impl fmt::Display for Timings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} leases acquired in {:.1?}", self.left, self.filled)?;
        writeln!(f, "all of them ended within {:.1?} of one instant", self.ended)?;
        writeln!(f, "longest round of a keeper {:.1?}", self.longest_round)?;
        for (when, took) in [("before", &self.before), ("during", &self.during)] {
            let (p50, p99, longest) =
                (quantile(took, 0.5), quantile(took, 0.99), quantile(took, 1.0));
            let count = took.len();
            writeln!(
                f,
                "{count:>6} acquires {when}: P50 {p50:.1?}, P99 {p99:.1?}, longest {longest:.1?}"
            )?;
        }
        write!(f, "P99 of acquires during the storm: {:.2} times that before", self.p99_ratio())
    }
}

/// The given quantile, or zero without samples.
fn quantile(times: &[Duration], share: f64) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    let at = (sorted.len() as f64 * share) as usize;
    sorted.get(at.min(sorted.len().saturating_sub(1))).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_is_that_of_the_slow_ones() {
        let ms = |range: std::ops::RangeInclusive<u64>| range.map(Duration::from_millis).collect();
        let zero = Duration::ZERO;
        let timings = Timings {
            left: 1,
            filled: zero,
            ended: zero,
            longest_round: zero,
            before: ms(1..=100),
            during: ms(201..=300),
        };
        assert!((timings.p99_ratio() - 3.0).abs() < 1e-9);
        assert_eq!(quantile(&[], 0.99), zero);
    }
}
