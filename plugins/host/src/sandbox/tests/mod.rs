//! The sandbox against honest, hostile and random guests.

mod answers;
mod bombs;
mod cache;
mod clocks;
mod facts;
mod hostile;
mod random;
mod uploads;

use super::testing::*;
use super::*;
use leasehold_harness::process::{alone, is_alone};
use leasehold_wire::api::policy::{PolicyInput, Verdict};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const STANDARD: Limits = *Tier::Standard.limits();
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn count<T>(short: T, full: T) -> T {
    leasehold_harness::by_tier(short, full)
}

#[allow(clippy::print_stderr)]
pub(super) fn seeded() -> fastrand::Rng {
    let seed = std::env::var("LEASEHOLD_SEED").ok().and_then(|text| text.parse().ok());
    let seed = seed.unwrap_or_else(|| count(17, fastrand::u64(..)));
    eprintln!("reproduce with LEASEHOLD_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

fn load(guest: &[u8]) -> Policy {
    Sandbox::new(true).load(guest).expect("the guest loads")
}

/// Loads into a pool that no other test uses.
fn load_apart(guest: &[u8], limits: Limits) -> Policy {
    load_into(guest, Runtime::start(limits).expect("starts"))
}

fn load_into(guest: &[u8], runtime: Runtime) -> Policy {
    let artifact = compile::in_child(guest, &runtime.limits).expect("compiles");
    Policy::new(Arc::new(runtime), &artifact).expect("links")
}

fn call(policy: &Policy) -> Result<Evaluation, Failure> {
    policy.evaluate(
        &PolicyInput::default(),
        &leasehold_wire::api::PolicyFacts::default(),
        &Prepared::default(),
    )
}

fn honest_call() {
    static HONEST: LazyLock<Policy> = LazyLock::new(|| load(&allow()));
    assert_eq!(call(&HONEST).expect("an honest call passes").outcome.verdict, Verdict::Allow);
}

#[track_caller]
fn fails(policy: &Policy, kind: FailureKind, says: &str) {
    let failure = call(policy).expect_err(says);
    assert!(failure.kind == kind && failure.message.contains(says), "{says}: {failure:?}");
    honest_call();
    memory_stays_flat(|| (0..4).for_each(|_| assert!(call(policy).is_err())));
}

#[track_caller]
fn rejected(upload: &[u8], step: Step, says: &str) -> Rejection {
    honest_call();
    let mut rejection = None;
    memory_stays_flat(|| rejection = Sandbox::new(false).load(upload).err());
    let rejection = rejection.expect(says);
    assert!(rejection.step == step && rejection.to_string().contains(says), "{says}: {rejection}");
    assert!(!rejection.transient, "{rejection}");
    honest_call();
    rejection
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// A leak shows in every round. Warming up does not.
fn memory_stays_flat(mut round: impl FnMut()) {
    assert!(is_alone(), "this measures the whole process, so wrap the test's body in `alone`");
    let resident_kib = || -> i64 {
        let status = std::fs::read_to_string("/proc/self/status").expect("readable");
        let kib = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1);
        kib.and_then(|kib| kib.parse().ok()).expect("a number")
    };
    let flat = (0..10).any(|_| {
        let before = resident_kib();
        round();
        resident_kib() - before < 1024
    });
    assert!(flat, "every round took more memory, now {} KiB", resident_kib());
}
