//! Policies that keep changing under load, and the promise that each grant obeys them.
//!
//! An operator enforces, tightens and lifts five rules, and `callers` take every way to a grant
//! meanwhile. The level of a rule follows from the number of its revision. So the events alone tell the
//! `checker` what was enforced at each point of the log, also after a change that got no answer.

mod callers;
mod checker;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

use leasehold_harness::{Random, Roaming, Value, enforced, json, with, within};

use super::scene::Scene;
use super::workload::Feature;
use crate::TIMEOUT;

pub(super) use checker::judge;

/// Enough to keep a queue at most of the locks.
const CALLERS: usize = 10;
const LOCKS: [&str; 6] =
    ["r/frozen/lock", "r/counted/0", "r/counted/1", "r/spaced/lock", "r/paused/lock", "r/plain"];
pub(super) const POOLS: [&str; 2] = ["r/frozen/pool", "r/counted/pool"];
/// After this time without an answer, a call is tried at another node.
const ATTEMPT: Duration = Duration::from_secs(4);
/// The name under which this release's `cel` is stored. A trial may begin with an earlier release.
const TODAYS_CEL: &str = "todays-cel";

/// The clients that were told 403. Each makes one request.
pub(super) type Denied = Mutex<BTreeSet<String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    Freeze,
    Cap,
    Quota,
    Spacing,
    /// As `Spacing`, but it tells its callers to come back.
    Pause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Lifted,
    Loose,
    Tight,
}

impl Level {
    fn of(revision: u64) -> Self {
        [Self::Tight, Self::Lifted, Self::Loose][(revision % 3) as usize]
    }
}

impl Rule {
    const ALL: [Self; 5] = [Self::Freeze, Self::Cap, Self::Quota, Self::Spacing, Self::Pause];

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// How the names of its locks begin.
    fn prefix(self, level: Level) -> &'static str {
        match self {
            Self::Freeze if level == Level::Loose => "r/frozen/l",
            Self::Freeze => "r/frozen/",
            Self::Cap => "r/",
            Self::Quota => "r/counted/",
            Self::Spacing => "r/spaced/",
            Self::Pause => "r/paused/",
        }
    }

    /// In locks or in milliseconds.
    fn limit(self, level: Level, scene: &Scene) -> u64 {
        let (loose, tight) = match self {
            Self::Freeze => (0, 0),
            Self::Cap => (ttl_ms(scene, 400), ttl_ms(scene, 0)),
            Self::Quota => (3, 1),
            Self::Spacing | Self::Pause => (150, 400),
        };
        if level == Level::Tight { tight } else { loose }
    }

    fn binding(self, level: Level, scene: &Scene) -> Value {
        let limit = self.limit(level, scene);
        let (policy, settings) = match self {
            Self::Freeze => ("hours", json!({"maintenance": ["00:00-24:00"]})),
            Self::Cap => ("ttl-limits", json!({"max_ttl_ms": limit})),
            Self::Quota => ("client-quota", json!({"max_held": limit})),
            Self::Spacing => {
                let rule = format!("now - previous.ended >= duration('{limit}ms')");
                ("cel", json!({"rules": [rule]}))
            }
            Self::Pause => (
                TODAYS_CEL,
                json!({"not_before": format!("previous.ended + duration('{limit}ms')")}),
            ),
        };
        let prefix = self.prefix(level);
        let stars = if prefix.ends_with('/') { "**" } else { "*" };
        let mode = if level == Level::Lifted { "shadow" } else { "enforce" };
        let count_by = if self == Self::Quota { "pattern" } else { "service" };
        with(
            enforced(policy, &format!("{prefix}{stars}"), settings),
            json!({"mode": mode, "count_by": count_by}),
        )
    }

    /// The present revision of its binding, or 0.
    fn revision(self, roaming: &mut Roaming) -> Option<u64> {
        let path = format!("/v1/bindings/{}", self.name());
        let answer = roaming.attempt(|client| client.try_call("GET", &path, &[], b""))?;
        Some(answer.json()["revision"].as_u64().unwrap_or(0))
    }

    /// Makes the revision after this one. Returns whether that was acknowledged.
    fn advance(self, revision: u64, roaming: &mut Roaming, scene: &Scene) -> bool {
        let path = format!("/v1/bindings/{}", self.name());
        let tag = format!("\"{revision}\"");
        let condition = if revision == 0 { ("If-None-Match", "*") } else { ("If-Match", &*tag) };
        let headers = [("Content-Type", "application/json"), condition];
        let body = self.binding(Level::of(revision + 1), scene).to_string();
        let answer =
            roaming.attempt(|client| client.try_call("PUT", &path, &headers, body.as_bytes()));
        answer.is_some_and(|answer| answer.status == 200)
    }
}

/// A TTL that is so much above the shortest one.
fn ttl_ms(scene: &Scene, above_ms: u64) -> u64 {
    scene.workload.ttl_min.as_millis() as u64 + above_ms
}

/// The TTL of a raise. It is above both caps, and no other lease of a trial has it.
fn raised_ttl_ms(scene: &Scene) -> u64 {
    ttl_ms(scene, 1_501)
}

/// Binds the rules in shadow mode, so that they are compiled before the load begins.
pub(super) fn bind_all(scene: &Scene) {
    let mut roaming = Roaming::by(scene.book.clone());
    let file = include_bytes!("../../../../../plugins/builtin/built/cel.wasm");
    let path = format!("/v1/policies/{TODAYS_CEL}/versions");
    let headers = [("Content-Type", "application/wasm")];
    within(TIMEOUT, "the policy is stored", || {
        let answer = roaming.attempt(|client| client.try_call("POST", &path, &headers, file))?;
        (answer.status < 300).then_some(())
    });
    for rule in Rule::ALL {
        within(TIMEOUT, "a rule is bound", || {
            (rule.revision(&mut roaming)? > 0 || rule.advance(0, &mut roaming, scene)).then_some(())
        });
    }
}

/// Starts the operator and the callers. They end with the trial.
pub(super) fn start<'a>(
    scope: &'a Scope<'a, '_>,
    scene: &'a Scene,
    random: &mut Random,
) -> Vec<ScopedJoinHandle<'a, ()>> {
    let of_operator = random.fork();
    let mut threads = vec![scope.spawn(|| operate(scene, of_operator))];
    for number in 0..CALLERS {
        let random = random.fork();
        threads.push(scope.spawn(move || callers::compete(scene, number, random)));
    }
    threads
}

fn operate(scene: &Scene, mut random: Random) {
    let mut roaming = Roaming::by(scene.book.clone());
    roaming.try_for(ATTEMPT);
    let mut tightened = BTreeSet::new();
    while scene.goes_on() {
        for rule in random.shuffled(Rule::ALL) {
            std::thread::sleep(Duration::from_millis(random.below(400)));
            // The promise begins with today's command version.
            if scene.has_todays_rules.load(Ordering::Relaxed)
                && let Some(revision) = rule.revision(&mut roaming)
                && rule.advance(revision, &mut roaming, scene)
                && Level::of(revision + 1) == Level::Tight
            {
                tightened.insert(rule);
            }
        }
        if tightened.len() == Rule::ALL.len() {
            scene.count_use(Feature::Rules);
        }
    }
}
