//! A loader that follows the feed through the faults, and the promise that it gets each record once.
//!
//! No trial has a restore, and only a minority of the nodes ever returns to older files. So no cursor
//! may be refused, and only a small history may have gaps.

mod checker;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use leasehold_harness::{About, Client, Cluster, Random, Roaming, Value, within};

use super::scene::Scene;
use super::verdict;
use super::workload::Feature;
use crate::TIMEOUT;
use checker::{Dates, Loaded};

/// After this time without an answer, the loader turns to another node.
const ATTEMPT: Duration = Duration::from_secs(4);
const LIMIT_MAX: u64 = 1_000;
/// The small ones end a page within a millisecond, and the largest keeps up with the load.
const LIMITS: [u64; 4] = [1, 10, LIMIT_MAX, LIMIT_MAX];
/// How many of 100 pages the loader stores only in part, before it is killed and starts again.
const KILLED_PERCENT: u64 = 25;
const PAUSE_MS_MAX: u64 = 500;

pub(super) struct Loader<'a> {
    scene: &'a Scene,
    random: Random,
    loaded: Loaded,
    /// The cursor of the next request.
    next: String,
}

/// Loads the feed from random nodes until the trial ends, or a promise is broken.
pub(super) fn follow(scene: &Scene, random: Random) -> Loader<'_> {
    let loaded = Loaded::new(scene.workload.has(Feature::SmallHistory));
    let mut loader = Loader { scene, random, loaded, next: String::new() };
    while scene.goes_on() {
        let limit = loader.random.pick(&LIMITS);
        let is_killed = loader.random.chance(KILLED_PERCENT);
        match loader.load_page(limit, is_killed) {
            Ok(true) => {
                std::thread::sleep(Duration::from_millis(loader.random.below(PAUSE_MS_MAX)))
            }
            Ok(false) => {}
            Err(verdict) => {
                scene.history.broken(About::default(), verdict);
                break;
            }
        }
    }
    loader
}

impl Loader<'_> {
    /// Makes one request. Returns whether the loader has reached the present.
    fn load_page(&mut self, limit: u64, is_killed: bool) -> Result<bool, String> {
        let Some(page) = self.request(limit)? else { return Ok(false) };
        let mut items = page["items"].as_array().expect("a page has items").as_slice();
        if is_killed && !items.is_empty() {
            items = &items[..self.random.below(items.len() as u64) as usize];
            if !items.is_empty() {
                self.scene.count_use(Feature::Feed);
            }
        }
        let dates = self.dates();
        items.iter().try_for_each(|item| self.loaded.store(item, dates))?;
        let next = page["next_cursor"].as_str().filter(|_| !is_killed);
        self.next = next.unwrap_or(self.loaded.cursor()).to_owned();
        Ok(next.is_none() && !is_killed)
    }

    /// Returns `None` if the node could not answer.
    fn request(&mut self, limit: u64) -> Result<Option<Value>, String> {
        let has_route = self.scene.is_upgraded.load(Ordering::Relaxed);
        let node = self.random.below(u32::MAX.into()) as usize;
        let mut roaming = Roaming::by(self.scene.book.clone()).from_node(node);
        roaming.try_for(ATTEMPT);
        let path = format!("/v1/feed?limit={limit}&cursor={}", self.next);
        let Some(answer) = roaming.attempt(|client| client.try_call("GET", &path, &[], b"")) else {
            return Ok(None);
        };
        match answer.status {
            200 => Ok(Some(answer.json())),
            // The last release has no feed, whether it gets the request from the loader or a peer.
            status if status == 409 || (has_route && matches!(status, 400 | 404)) => {
                Err(format!("{path} was refused: {answer}"))
            }
            _ => {
                std::thread::sleep(Duration::from_millis(self.random.below(PAUSE_MS_MAX)));
                Ok(None)
            }
        }
    }

    fn dates(&self) -> Dates {
        if self.scene.has_wrong_clock.load(Ordering::Relaxed) { Dates::Shift } else { Dates::Stay }
    }

    fn catch_up(&mut self) {
        within(TIMEOUT, "the loader reaches the present", || {
            let is_done = self.load_page(LIMIT_MAX, false);
            is_done.unwrap_or_else(|verdict| panic!("{verdict}")).then_some(())
        });
    }

    /// Compares the feed with the leader's lists and with the events. Call it on a healed cluster.
    #[allow(clippy::print_stderr, reason = "the report is what a run shows")]
    pub(super) fn judge(mut self, cluster: &Cluster, events: &[Value]) {
        if let Some(breach) = self.scene.history.first_breach() {
            panic!("{breach}");
        }
        // Locks outside of the workload still expire. So the lists must have all that was loaded
        // before they were read, and the feed must later have all that is in the lists.
        self.catch_up();
        let listed_after = self.loaded.cursor().to_owned();
        let listed = within(TIMEOUT, "the records can be listed", || {
            listed_records(&mut verdict::connect(cluster, cluster.leader())?)
        });
        // After a small step back of the leader's clock, the newest records wait for that clock.
        let deadline = Instant::now() + TIMEOUT;
        let verdicts = loop {
            let is_last_chance = Instant::now() > deadline;
            self.catch_up();
            let verdicts = self.loaded.compare(&listed, &listed_after, events, self.dates());
            if verdicts.is_empty() || is_last_chance {
                break verdicts;
            }
            std::thread::sleep(Duration::from_millis(PAUSE_MS_MAX));
        };
        for verdict in verdicts {
            self.scene.history.broken(About::default(), verdict);
        }
        eprintln!("The loader of the feed has {}", self.loaded);
    }
}

fn listed_records(client: &mut Client) -> Option<Vec<Value>> {
    let mut records = verdict::records(client)?;
    records.retain(|grant| grant["state"] == "ended");
    records.extend(verdict::list(client, "audit")?);
    Some(records)
}
