//! The proof: clients compete for a few accounts in PostgreSQL, and some pause past their TTL.
//!
//! Each grant adds 1 to a balance by a read and a write (`bank`). With the fence no money is lost.
//! The two controls show that the experiment can fail: they have no fence, and one has a plain Redis
//! lock (`locks`). `LEASEHOLD_COMPETITIONS` sets the number of grants.

#![allow(clippy::print_stderr, reason = "the counts are what a run shows")]

mod bank;
mod locks;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use leasehold_harness::{Random, by_tier, rounds, within};

use crate::TIMEOUT;
use bank::{Audit, Bank};
use locks::{Leasehold, Locker, PlainRedis, Service};

const ACCOUNTS: usize = 8;
/// The shortest that a cluster takes.
const TTL_MS: u64 = 1_600;

#[test]
#[ignore = "needs PostgreSQL, CAP_SYS_ADMIN"]
fn with_the_fence_no_money_is_lost() {
    let service = Leasehold::start();
    let (audit, tally) = compete(service, true);
    assert_eq!((audit.lost, audit.duplicates, audit.out_of_order), (0, 0, 0));
    assert_eq!(tally.stale_accepted.into_inner(), 0);
    assert!(audit.writes >= tally.grants.into_inner() * 9 / 10, "the fence refused good writes");
    assert!(tally.stale_refused.into_inner() > 0, "the fence had nothing to do");
    assert!(tally.seals_refused.into_inner() > 0, "no seal turned a stale reader away");
}

#[test]
#[ignore = "needs PostgreSQL, CAP_SYS_ADMIN"]
fn without_the_fence_money_is_lost() {
    let service = Leasehold::start();
    assert!(compete(service, false).0.lost > 0);
}

#[test]
#[ignore = "needs PostgreSQL, Redis"]
fn with_a_plain_redis_lock_money_is_lost() {
    assert!(compete(PlainRedis::start(), false).0.lost > 0);
}

#[derive(Default)]
struct Tally {
    grants: AtomicU64,
    pauses: AtomicU64,
    writes: AtomicU64,
    /// Clients that the fence turned away before their read.
    seals_refused: AtomicU64,
    stale_refused: AtomicU64,
    stale_accepted: AtomicU64,
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [grants, pauses, seals, refused, accepted] = [
            &self.grants,
            &self.pauses,
            &self.seals_refused,
            &self.stale_refused,
            &self.stale_accepted,
        ]
        .map(|count| count.load(Relaxed));
        write!(
            f,
            "{grants} grants, {pauses} pauses, {seals} stale reads refused, {} stale writes tried, \
             {refused} refused, {accepted} accepted",
            refused + accepted
        )
    }
}

/// Where a client pauses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    BeforeRead,
    BeforeWrite,
    AfterWrite,
}

struct Contest {
    bank: Bank,
    tally: Tally,
    /// The highest token that has read each account. The test knows this without the fence.
    newest: [AtomicU64; ACCOUNTS],
    is_over: AtomicBool,
}

/// Ends the contest, also after a panic.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

fn compete(mut service: impl Service, is_fenced: bool) -> (Audit, Tally) {
    let wanted = rounds("LEASEHOLD_COMPETITIONS", 1_500, 100_000);
    let (clients, faults) = by_tier((48, 2), (200, 12));
    let (seed, began) = (Random::seed_from_environment(), Instant::now());
    let contest = Contest {
        bank: Bank::open(is_fenced),
        tally: Tally::default(),
        newest: Default::default(),
        is_over: AtomicBool::new(false),
    };
    let mut inflicted = 0;
    std::thread::scope(|scope| {
        let (contest, _ending) = (&contest, Ending(&contest.is_over));
        for nth in 0..clients {
            let locker = service.locker(nth);
            scope.spawn(move || contest.work(locker, Random::new(seed + nth as u64)));
        }
        let mut shown = Instant::now();
        for part in 1..=faults + 1 {
            while contest.tally.grants.load(Relaxed) < wanted * part / (faults + 1) {
                contest.progress();
                if shown.elapsed() > Duration::from_secs(10) {
                    shown = Instant::now();
                    eprintln!("{:4} s: {}", began.elapsed().as_secs(), contest.tally);
                }
            }
            if part <= faults {
                inflicted += u64::from(service.lose_leader(part, || contest.progress()));
            }
        }
    });
    let Contest { bank, tally, .. } = contest;
    let audit = bank.audit();
    eprintln!(
        "{clients} clients, {} s, {inflicted} leaders killed or cut off",
        began.elapsed().as_secs()
    );
    eprintln!("{tally}\n{audit}");
    assert_eq!(audit.writes, tally.writes.load(Relaxed), "the ledger has each accepted write");
    service.judge();
    (audit, tally)
}

impl Contest {
    /// Waits for more grants than a leader that is gone can have sent.
    fn progress(&self) {
        let enough = self.tally.grants.load(Relaxed) + 2 * ACCOUNTS as u64;
        within(TIMEOUT, "locks are granted", || {
            assert!(!self.is_over.load(Relaxed), "a client has failed");
            (self.tally.grants.load(Relaxed) > enough).then_some(())
        });
    }

    fn work(&self, mut locker: impl Locker, mut random: Random) {
        let _ending = Ending(&self.is_over);
        while !self.is_over.load(Relaxed) {
            let account = random.below(ACCOUNTS as u64) as usize;
            let resource = bank::resource(account);
            let Some(token) = locker.acquire(&resource) else { continue };
            // By count, not by chance, so that each run has its pauses of each kind.
            let nth = self.tally.grants.fetch_add(1, Relaxed);
            let kinds = [Pause::BeforeRead, Pause::BeforeWrite, Pause::AfterWrite];
            let pause = nth.is_multiple_of(90).then(|| kinds[(nth / 90 % 3) as usize]);
            self.pay(account, token, |at| {
                if pause == Some(at) {
                    self.tally.pauses.fetch_add(1, Relaxed);
                    std::thread::sleep(Duration::from_secs(by_tier(4, 10)));
                }
            });
            locker.release(&resource, token);
        }
    }

    /// The client never looks at its clock, as one that a collection or a swap has stopped cannot.
    fn pay(&self, account: usize, token: u64, pause: impl Fn(Pause)) {
        let tally = &self.tally;
        pause(Pause::BeforeRead);
        let Some(balance) = self.bank.read(account, token) else {
            tally.seals_refused.fetch_add(1, Relaxed);
            return;
        };
        self.newest[account].fetch_max(token, Relaxed);
        pause(Pause::BeforeWrite);
        let is_stale = self.newest[account].load(Relaxed) > token;
        if self.bank.write(account, token, balance + 1) {
            tally.writes.fetch_add(1, Relaxed);
            tally.stale_accepted.fetch_add(is_stale.into(), Relaxed);
        } else {
            tally.stale_refused.fetch_add(1, Relaxed);
        }
        pause(Pause::AfterWrite);
    }
}
