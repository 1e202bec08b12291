//! Which jobs are kept beside a program that makes up a name for each run.

use super::{DAY_MS, START_MS, apply, new_table};
use crate::line;
use leasehold_core::outcome::Bound;
use leasehold_core::{LockTable, Outcome, Principal, Refusal};

const MADE_UP: u64 = 5_000;
const HOUR_MS: u64 = 3_600_000;

/// Runs a job to its success. `terms` begin with its name.
fn run(table: &mut LockTable, at_ms: u64, terms: &str) -> Result<(), Refusal> {
    let lease = table.last_token().0 + 1;
    match apply(table, at_ms, &format!("acquire {terms} by=a lease={lease:x} job")) {
        Outcome::Granted { grant, .. } => {
            let text = format!("finish {} {lease} as={}", grant.resource, grant.owner.principal);
            assert_eq!(apply(table, at_ms, &format!("{text} succeeded")), Outcome::Released);
            Ok(())
        }
        Outcome::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn has_run(table: &mut LockTable, at_ms: u64, terms: &str) -> bool {
    matches!(run(table, at_ms, terms), Err(Refusal::AlreadyRan { .. }))
}

fn make_up_names(table: &mut LockTable, at_ms: u64) {
    for n in 0..MADE_UP {
        assert_eq!(run(table, at_ms, &format!("invoice/{n} least={HOUR_MS}")), Ok(()));
    }
}

/// Sweeps until nothing is left to do, and returns the number of commands.
fn sweep(table: &mut LockTable, at_ms: u64, quiet_max: u64) -> usize {
    let text = format!("sweep {quiet_max}");
    let last = (1..100).find(|_| apply(table, at_ms, &text) == Outcome::Done { more: false });
    assert_eq!(table.sound(), []);
    last.expect("a sweep ends")
}

#[test]
fn after_many_made_up_names_a_daily_job_is_still_refused() {
    let today = START_MS + DAY_MS;
    let daily = [
        "invoice/by-period period=today".to_owned(),
        format!("invoice/by-time least={DAY_MS}"),
        format!("invoice/with-alert alert={DAY_MS} due={today} least=60000"),
        format!("invoice/second-run due={today} least=60000"),
        format!("invoice/other-team as=ops due={today} least=60000"),
    ];
    // The first bound leaves room for all that the made-up names may keep, and the second does not.
    for (quiet_max, made_up_kept) in [(10_000, 1_000), (100, 98)] {
        let mut table = new_table();
        assert_eq!(run(&mut table, START_MS, "invoice/second-run least=60000"), Ok(()));
        daily.iter().for_each(|terms| assert_eq!(run(&mut table, today, terms), Ok(())));
        make_up_names(&mut table, today);
        let later = today + 2 * HOUR_MS;
        sweep(&mut table, later, quiet_max);

        assert_eq!(table.counts().jobs, daily.len() + made_up_kept);
        for terms in &daily {
            assert!(has_run(&mut table, later, terms), "{terms} with room for {quiet_max}");
        }
        assert_eq!(run(&mut table, later, "new as=ops period=today"), Ok(()));
    }
}

#[test]
fn a_pinned_job_does_not_move_into_the_quota_of_another_principal() {
    let mut table = new_table();
    assert_eq!(run(&mut table, START_MS, "shared period=monday"), Ok(()));
    assert_eq!(run(&mut table, START_MS, "shared as=ops period=tuesday"), Ok(()));
    let jobs_of = |name| table.used_by_principal(&Principal::parse(name).expect("a name")).jobs;
    assert_eq!(["dev", "ops"].map(jobs_of), [1, 0]);
}

#[test]
fn made_up_names_count_as_held_locks_until_a_sweep_finds_their_time_over() {
    let mut table = new_table();
    apply(&mut table, START_MS, &format!("limits grants_max={MADE_UP}"));
    make_up_names(&mut table, START_MS);
    let dev = Principal::parse("dev").expect("legal principal");
    let held =
        |table: &LockTable| [table.used_in_all().grants, table.used_by_principal(&dev).grants];
    let over_ms = START_MS + HOUR_MS;

    // No lack of room makes the table forget a name within its time.
    assert!(!table.needs_sweep(over_ms - 1, 0));
    sweep(&mut table, over_ms - 1, 0);
    assert_eq!(held(&table), [MADE_UP; 2]);
    let full = Refusal::Full { bound: Bound::Grants, max: MADE_UP, queue_length: 0 };
    assert_eq!(run(&mut table, over_ms, "one-more"), Err(full));

    assert!(table.needs_sweep(over_ms, 10_000));
    assert!(sweep(&mut table, over_ms, 10_000) >= 10, "one command does only a part of the work");
    assert_eq!(held(&table), [0; 2]);
    assert_eq!(run(&mut table, over_ms, "invoice/0"), Ok(()));
}

#[test]
fn a_job_with_a_single_run_is_kept_for_35_days() {
    let mut table = new_table();
    for terms in ["once", "twice", "twice", "pinned period=p"] {
        assert_eq!(run(&mut table, START_MS, terms), Ok(()));
    }
    let mut kept_at = |at_ms| {
        sweep(&mut table, at_ms, 100);
        ["once", "twice", "pinned"].map(|name| table.job(&line::resource(name)).is_some())
    };
    assert_eq!(kept_at(START_MS + 35 * DAY_MS - 1), [true, true, true]);
    assert_eq!(kept_at(START_MS + 35 * DAY_MS), [false, true, true]);
    assert_eq!(kept_at(START_MS + 1_000 * DAY_MS), [false, true, true]);
}
