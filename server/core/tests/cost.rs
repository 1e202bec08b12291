//! The work of a command does not grow with the table. Counts are always asserted; ratios of times
//! only in the full tier, because the machine may be shared. To see the times:
//! `cargo test -p leasehold-core cost -- --nocapture`.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "time is measured here, nothing is decided"
)]
#![allow(clippy::print_stdout, reason = "the numbers are for manual runs")]

use crate::line;
use leasehold_core::command::Command;
use leasehold_core::job::{JobFilter, JobState};
use leasehold_core::limits::Limits;
use leasehold_core::list::LockFilter;
use leasehold_core::outcome::Outcome;
use leasehold_core::search::{LockOrder, LockSearch};
use leasehold_core::{ClientId, Header, LeaseId, LockTable, Scope};
use std::time::{Duration, Instant};

const HEADER: Header = Header { term: 1, at_ms: 1_000 };

fn command(text: &str) -> Command {
    line::parse(text, HEADER.term, &Limits::default())
}

/// A table with `locks` held locks, ten per client.
fn table(locks: u64) -> LockTable {
    let mut table = LockTable::new(Limits::default());
    for n in 0..locks {
        let text = format!(
            "acquire held/{} by=c{} lease={:x} ttl=60000 req=q{n}",
            mixed(n),
            n / 10,
            n + 1
        );
        table.apply(HEADER, &[command(&text)]);
    }
    let counts = table.counts();
    assert_eq!((counts.grants as u64, counts.clients as u64), (locks, locks.div_ceil(10)));
    table
}

/// Spreads names over the key space, as names in real use are.
fn mixed(n: u64) -> u64 {
    n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16
}

/// The fastest round, which other load disturbed least.
fn best_of(rounds: u32, mut work: impl FnMut(u32)) -> Duration {
    let times = (0..rounds).map(|round| {
        let start = Instant::now();
        work(round);
        start.elapsed()
    });
    times.min().unwrap_or_default()
}

fn cycle_time(table: &mut LockTable) -> Duration {
    const CYCLES: u32 = 500;
    let best = best_of(15, |round| {
        for n in 0..CYCLES {
            let id = 1_000_000_000 + u64::from(round) * 1_000 + u64::from(n);
            let taken =
                command(&format!("acquire free/{} by=new lease={id:x} ttl=60000", mixed(id)));
            table.apply(HEADER, &[taken]);
            let given = command(&format!("release free/{} {}", mixed(id), table.last_token()));
            assert_eq!(table.apply(HEADER, &[given]).outcomes, [Outcome::Released]);
        }
    });
    best / CYCLES
}

#[test]
fn a_sorted_page_reads_only_itself_and_a_search_runs_in_steps() {
    let table = table(2_000);
    let steps = |text, order| {
        let mut search = LockSearch::new(LockFilter::default(), text, order, None, 50);
        (1..100).find(|_| search.step(&table, 100).is_some())
    };
    for order in [LockOrder::Name, LockOrder::Oldest, LockOrder::Newest] {
        assert_eq!(steps("HELD", order), Some(1), "{order:?}");
        assert!(steps("nothing", order) >= Some(20), "{order:?}");
    }
    assert_eq!(steps("", LockOrder::Waiters), Some(2));
}

#[test]
fn a_lock_costs_the_same_among_a_thousand_and_among_many() {
    let few = cycle_time(&mut table(1_000));
    let locks = if crate::full_tier() { 200_000 } else { 50_000 };
    let mut big = table(locks);
    let many = cycle_time(&mut big);
    let freeze = best_of(5, |_| drop(big.freeze()));
    let frozen = big.freeze();
    let beside_a_copy = cycle_time(&mut big);
    println!(
        "freeze of {locks} locks: {freeze:?}; its digest: {:?}",
        best_of(1, |_| assert_ne!(frozen.digest(), 0))
    );
    within_five_times("acquire + release", few, many);
    within_five_times("acquire + release beside a frozen copy", few, beside_a_copy);
    // A freeze must be far cheaper than a full copy.
    let copied = best_of(3, |_| drop(LockTable::import(frozen.rows())));
    println!("import of {locks} locks: {copied:?}");
    if crate::full_tier() {
        assert!(freeze * 20 < copied, "freeze {freeze:?}, import {copied:?}");
    }
}

#[test]
fn a_lease_with_ten_thousand_grants_ends_in_pieces() {
    let mut table = LockTable::new(Limits::default());
    table.apply(HEADER, &[command("open a by=a ttl=60000")]);
    for n in 0..10_000 {
        table.apply(HEADER, &[command(&format!("acquire r{n} by=a on=a"))]);
    }
    let piece_max = Limits::default().piece_max as usize;
    let mut steps = 1;
    let mut longest = 0;
    let mut applied = table.apply(HEADER, &[command("expire a")]);
    while table.ending_leases().next().is_some() {
        steps += 1;
        applied = table.apply(HEADER, &[Command::Continue { lease: LeaseId(0xa) }]);
        longest = longest.max(applied.events.len());
    }
    assert_eq!(steps, 10_000usize.div_ceil(piece_max));
    assert!(longest <= piece_max + 1, "{longest} events in one step");
    assert_eq!(applied.outcomes, [Outcome::Done { more: false }]);
    assert_eq!(table.counts().grants, 0);
}

#[test]
fn ghosts_in_front_cost_a_handover_nothing() {
    let handover = |ghosts: u64| {
        let mut table = LockTable::new(Limits::default());
        table.apply(HEADER, &[command("acquire r by=holder lease=1 ttl=60000")]);
        for n in 1..=ghosts {
            table.apply(
                HEADER,
                &[command(&format!("acquire r by=g lease={:x} ttl=60000 wait req=g{n}", n + 1))],
            );
            table.apply(HEADER, &[command(&format!("detach {n} 1"))]);
        }
        let best = best_of(15, |round| {
            for n in 0..100 {
                let id = 1_000_000 + round * 1_000 + n;
                table.apply(
                    HEADER,
                    &[command(&format!("acquire r by=w lease={id:x} ttl=60000 wait"))],
                );
                table.apply(HEADER, &[command(&format!("release r {}", table.last_token()))]);
            }
        });
        assert_eq!(table.counts().tickets as u64, ghosts);
        best
    };
    within_five_times("100 handovers behind 0 and 250 ghosts", handover(0), handover(250));
}

#[test]
fn many_remembered_requests_are_forgotten_step_by_step() {
    let mut table = LockTable::new(Limits::default());
    for n in 0..5_000u64 {
        let text = format!("acquire r by=c{n} lease={:x} ttl=60000 req=q", n + 1);
        table.apply(HEADER, &[command(&text)]);
        table.apply(HEADER, &[command(&format!("release r {}", table.last_token()))]);
    }
    assert_eq!(table.counts().ended, 5_000);
    table.apply(HEADER, &[command("limits ended_max=10")]);
    assert_eq!(
        table.counts().ended,
        5_000,
        "changing a limit is not the moment to forget them all"
    );
    let trimmed = table.apply(HEADER, &[command("trim ended=0")]);
    assert_eq!(trimmed.outcomes, [Outcome::Done { more: true }]);
    assert_eq!(table.counts().ended, 5_000 - 4_096);
    assert_eq!(
        table.apply(HEADER, &[command("trim ended=0")]).outcomes,
        [Outcome::Done { more: false }]
    );
    assert_eq!(table.counts().ended, 10);
    assert!(table.sound().is_empty());
}

#[test]
fn a_client_with_many_locks_is_found_under_a_rare_prefix_without_reading_them() {
    let mut table = LockTable::new(Limits::default());
    // Each of the client's rare locks follows more of its locks than one page may scan.
    let mut texts = Vec::new();
    for rare in ["rare/c", "rare/a", "rare/b"] {
        texts.extend((0..10_001).map(|n| format!("busy/{rare}/{n} by=bulk")));
        texts.push(format!("{rare} by=bulk"));
    }
    texts.push("rare/other by=other".to_owned());
    for (n, text) in texts.iter().enumerate() {
        let acquire = format!("acquire {text} lease={:x} ttl=60000", n + 1);
        table.apply(HEADER, &[command(&acquire)]);
    }
    let mut filter = LockFilter {
        client: ClientId::parse("bulk").ok(),
        prefix: Some("rare/".to_owned()),
        ..LockFilter::default()
    };
    for (expected, has_next) in [(&["rare/c", "rare/a"][..], true), (&["rare/b"], false)] {
        let page = table.locks(&filter, 2);
        let names = Vec::from_iter(page.items.iter().map(|lock| lock.resource.as_str()));
        assert_eq!((&names[..], page.next.is_some()), (expected, has_next));
        filter.after = page.next;
    }
}

/// Runs a search for up to 100 steps of 100 entries. Returns the number of steps and the page's
/// names, or `None` if it has not finished.
fn run_search(table: &LockTable, mut search: LockSearch) -> Option<(usize, Vec<String>)> {
    let (steps, page) = (1..=100).find_map(|n| Some((n, search.step(table, 100)?)))?;
    Some((steps, page.items.iter().map(|lock| lock.resource.to_string()).collect()))
}

fn search_of_bulk(order: LockOrder) -> LockSearch {
    let filter = LockFilter { client: ClientId::parse("bulk").ok(), ..LockFilter::default() };
    LockSearch::new(filter, "", order, None, 20)
}

#[test]
fn a_sorted_page_of_a_client_with_many_locks_does_not_read_them_all() {
    use LockOrder::{Name, Newest, Oldest, Waiters, Waiting};
    let mut table = LockTable::new(Limits::default());
    for n in 0..4_000 {
        let client = if n % 2 == 0 { "bulk" } else { "other" };
        let acquire = format!("acquire held/{} by={client} lease={:x} ttl=60000", mixed(n), n + 1);
        table.apply(HEADER, &[command(&acquire)]);
    }
    let wait = format!("acquire held/{} by=bulk lease=ffff ttl=60000 wait", mixed(1));
    table.apply(HEADER, &[command(&wait)]);
    for order in [Name, Waiters, Waiting, Oldest, Newest] {
        let search = search_of_bulk(order);
        let alternative = search.alternative().expect("a client's search has an alternative");
        let (_, expected) = run_search(&table, search).expect("the search ends");
        let (steps, names) = run_search(&table, alternative).expect("the alternative ends");
        assert_eq!((names.len(), &names), (20, &expected), "{order:?}");
        assert!(steps <= 2, "{order:?} took {steps} steps");
    }
}

#[test]
fn the_alternative_search_gives_up_instead_of_missing_a_client_among_very_many_holders() {
    let mut table = LockTable::new(Limits::default());
    for n in 1..=10_000 {
        let acquire = format!("acquire x by=c{n} lease={n:x} ttl=60000 shared");
        table.apply(HEADER, &[command(&acquire)]);
    }
    table.apply(HEADER, &[command("acquire x by=bulk lease=ffff ttl=60000 shared")]);
    let search = search_of_bulk(LockOrder::Name);
    let alternative = search.alternative().expect("a client's search has an alternative");
    assert_eq!(run_search(&table, alternative), None);
    assert_eq!(run_search(&table, search), Some((1, vec!["x".to_owned()])));
}

/// A table in which `bulk` has got a lock in each of 2,000 milliseconds. Grant `n` has the token
/// `n`. Every third is on the lease `a`, and each other has the single lease `0x100 + n`. Grants
/// 400, 800, 1,200, 1,600 and 2,000 are under `rare/`.
fn table_of_bulk() -> LockTable {
    let mut table = LockTable::new(Limits::default());
    table.apply(HEADER, &[command("open a by=bulk ttl=60000")]);
    for n in 1..=2_000 {
        let domain = if n % 400 == 0 { "rare" } else { "busy" };
        let single = format!("lease={:x} ttl=60000", 0x100 + n);
        let lease = if n % 3 == 0 { "on=a" } else { single.as_str() };
        let acquire = command(&format!("acquire {domain}/{n} by=bulk {lease}"));
        table.apply(Header { at_ms: HEADER.at_ms + n, ..HEADER }, &[acquire]);
    }
    table
}

#[test]
fn the_grants_of_a_client_under_a_rare_prefix_or_at_an_early_time_are_read_alone() {
    let (table, bulk) = (table_of_bulk(), ClientId::parse("bulk").expect("legal client"));
    // Every grant that the scan reads is wanted, so the pages show what it has read.
    let tokens_read = |locks: &LockFilter, at_ms: Option<u64>| {
        let (mut tokens, mut before) = (Vec::new(), None);
        loop {
            let page = table.newest_grants_of(&bulk, locks, before, at_ms, 2, |_| true);
            tokens.extend(page.items.iter().map(|grant| grant.token.0));
            before = page.next;
            if before.is_none() {
                return tokens;
            }
        }
    };
    let rare = LockFilter { prefix: Some("rare/".to_owned()), ..LockFilter::default() };
    assert_eq!(tokens_read(&rare, None), [1_200, 2_000, 1_600, 800, 400]);
    let all = LockFilter::default();
    assert_eq!(tokens_read(&all, Some(HEADER.at_ms + 9)), [9, 6, 3, 8, 7, 5, 4, 2, 1]);
    assert_eq!(tokens_read(&all, None).len(), 2_000);
}

#[test]
fn the_leases_of_a_client_in_a_small_scope_are_read_without_its_other_single_leases() {
    let (table, bulk) = (table_of_bulk(), ClientId::parse("bulk").expect("legal client"));
    let few = |part: &str| table.few_single_leases(&bulk, &Scope::of([part.to_owned()]));
    assert!(few("busy/").is_none());
    let single = few("rare/").expect("the scope is small");
    let mut after = None;
    for (id, has_next) in [
        (0xa, true),
        (0x100 + 400, true),
        (0x100 + 800, true),
        (0x100 + 1_600, true),
        (0x100 + 2_000, false),
    ] {
        let page = table.leases_among(&bulk, &single, after, 1);
        assert_eq!((page.items[0].id, page.next.is_some()), (LeaseId(id), has_next));
        after = page.next;
    }
}

#[test]
fn a_page_costs_what_it_shows_however_much_there_is_beside_it() {
    // Adds one client's hundred locks, twenty of them contended, and clients that have only ended
    // requests.
    let full = |locks: u64| {
        let mut table = table(locks);
        for n in 0..locks / 10 {
            let text = format!("acquire gone by=g{n} lease={:x} ttl=60000 req=q", (n + 1) << 32);
            table.apply(HEADER, &[command(&text)]);
            table.apply(HEADER, &[command(&format!("release gone {}", table.last_token()))]);
        }
        for n in 0..100u64 {
            let lease = (n + 1) << 48;
            table.apply(
                HEADER,
                &[command(&format!("acquire probe/{n} by=p lease={lease:x} ttl=60000"))],
            );
            table.apply(
                HEADER,
                &[command(&format!("acquire plain{n} by=zz lease={:x} ttl=60000", lease + 1))],
            );
            if n < 20 {
                let wait = format!("acquire probe/{n} by=w lease={:x} ttl=60000 wait", lease + 2);
                table.apply(HEADER, &[command(&wait)]);
            }
        }
        table
    };
    let (few, many) = (full(1_000), full(100_000));
    let client = ClientId::parse("p").ok();
    let filters = [
        LockFilter { client: client.clone(), ..LockFilter::default() },
        LockFilter { domain: Some("default".to_owned()), ..LockFilter::default() },
        LockFilter { domain: Some("probe".to_owned()), ..LockFilter::default() },
        LockFilter { contended: true, ..LockFilter::default() },
    ];
    let locks = |table: &LockTable, filter: &LockFilter| table.locks(filter, 100).items.len();
    for filter in &filters {
        assert_eq!(locks(&few, filter), locks(&many, filter), "{filter:?}");
        let time = |table: &LockTable| best_of(50, |_| assert!(locks(table, filter) >= 20));
        within_five_times(&format!("{filter:?}"), time(&few), time(&many));
    }
    let leases = |table: &LockTable| table.leases(client.as_ref(), None, 1_000).items.len();
    let time = |table: &LockTable| best_of(50, |_| assert_eq!(leases(table), 100));
    within_five_times("leases of a client", time(&few), time(&many));
    let time = |table: &LockTable| {
        best_of(50, |_| assert_eq!(table.clients(None, None, 50).items.len(), 50))
    };
    within_five_times("clients", time(&few), time(&many));
}

/// Runs a job once, with a lease that no earlier run has had.
fn run_job(table: &mut LockTable, name: &str, terms: &str, outcome: &str) {
    let token = table.last_token().0 + 1;
    let run = command(&format!("acquire {name} by=c lease={token:x} job {terms}"));
    let finish = command(&format!("finish {name} {token} {outcome}"));
    assert_eq!(table.apply(HEADER, &[run, finish]).outcomes[1], Outcome::Released);
}

/// A table with twenty failed jobs, twenty overdue ones, and `others` of each kind: pinned,
/// blocking and quiet.
fn table_of_jobs(others: u64) -> LockTable {
    let mut table = LockTable::new(Limits::default());
    table.apply(HEADER, &[command("level 9")]);
    for n in 0..20 {
        run_job(&mut table, &format!("team/failed/{n}"), "period=p", "failed");
        run_job(&mut table, &format!("team/overdue/{n}"), "alert=1", "succeeded");
    }
    for name in (0..others).map(mixed) {
        run_job(&mut table, &format!("pinned/{name}"), "alert=60000", "succeeded");
        run_job(&mut table, &format!("blocking/{name}"), "least=60000", "failed");
        (0..2).for_each(|_| run_job(&mut table, &format!("quiet/{name}"), "", "succeeded"));
    }
    while table.needs_sweep(HEADER.at_ms, u64::MAX) {
        table.apply(HEADER, &[Command::SweepJobs { quiet_max: u64::MAX }]);
    }
    let counts = table.counts();
    assert_eq!((counts.jobs as u64, counts.blocking_jobs as u64), (40 + 3 * others, others));
    table
}

#[test]
fn a_run_and_a_page_of_jobs_cost_the_same_among_few_and_among_many() {
    let mut tables = [200, if crate::full_tier() { 30_000 } else { 5_000 }].map(table_of_jobs);
    let mut compare = |what: &str, work: &dyn Fn(&mut LockTable)| {
        let [few, many] = tables.each_mut().map(|table| best_of(50, |_| work(table)));
        within_five_times(what, few, many);
    };
    let now_ms = HEADER.at_ms + 1;
    let team = Scope::of(["quiet/none".to_owned(), "team/".to_owned()]);
    let filters = [
        JobFilter::default(),
        JobFilter { scope: team, ..JobFilter::default() },
        JobFilter { prefix: "team/".to_owned(), ..JobFilter::default() },
        JobFilter { state: Some(JobState::Ok), ..JobFilter::default() },
        JobFilter { after: Some((JobState::Ok, line::resource("quiet/"))), ..JobFilter::default() },
    ];
    for filter in &filters {
        compare(&format!("{filter:?}"), &|table| {
            assert!(table.jobs(filter, now_ms, 100).items.len() >= 40);
        });
    }
    compare("counts of jobs", &|table| assert_eq!(table.job_counts(now_ms)[0], 20));
    compare("troubled jobs", &|table| {
        let found = |since_ms| table.troubled_jobs(&Scope::default(), now_ms, since_ms, 100).len();
        assert_eq!([0, now_ms].map(found), [100, 20]);
    });
    compare("a new job that runs twice, is swept and is forgotten", &|table| {
        (0..2).for_each(|_| run_job(table, "new", "", "succeeded"));
        let commands = [Command::SweepJobs { quiet_max: u64::MAX }, command("forget new")];
        assert_eq!(table.apply(HEADER, &commands).outcomes[1], Outcome::Done { more: false });
    });
}

fn within_five_times(what: &str, few: Duration, many: Duration) {
    println!("{what}: {few:?} among few, {many:?} among many");
    if crate::full_tier() {
        assert!(many < few * 5, "{what}: {few:?} among few, {many:?} among many");
    }
}
