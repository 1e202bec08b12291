//! Random histories: after every entry the table agrees with the naive one, is sound, and keeps its
//! observable guarantees.

use crate::draw::{Drawer, HistorySeed, histories, limits};
use crate::naive::Naive;
use crate::{pages, print, show};
use leasehold_core::command::{Command, Mode};
use leasehold_core::job::RUNS_MAX;
use leasehold_core::outcome::{EventKind, Outcome, Refusal};
use leasehold_core::row::Ticket;
use leasehold_core::{Applied, Header, LockTable, TicketId};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{TestCaseError, TestRunner};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

/// Enough to meet the rarest event, a deadlock at a reattachment.
const FULL_CASES: u32 = 18_000;

const FULL_JOB: &str = "a job has a live run beside all that it can remember";
const SWEPT_JOB: &str = "a sweep forgets a job";

proptest! {
    #![proptest_config(ProptestConfig { cases: if crate::full_tier() { FULL_CASES } else { 1_200 }, max_shrink_iters: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_random_history_is_what_the_naive_table_says(seed in histories(120)) {
        check(&seed)?;
    }
}

/// Checks the coverage of the generator.
#[test]
fn random_histories_meet_every_outcome_and_event() {
    let mut missed = vec![
        "again",
        "would deadlock",
        "full queue",
        "full client tickets",
        "full tickets",
        "full grants",
        "full leases",
        "full lease items",
        "full metadata",
        "ttl out of range",
        "ttl above cap",
        "lease is explicit",
        "lease is single",
        "lease ended",
        "lease unknown",
        "not owner",
        "not live",
        "not holder",
        "refused: draining",
        "request ended released",
        "request ended expired",
        "request ended forced",
        "request ended cancelled",
        "request ended passed",
        "request reused",
        "not waiting",
        "void",
        "outdated",
        "done, more",
        "queued",
        "renewed",
        "opened",
        "ending",
        "Deadlock",
        "LeaseEnded",
        "TimedOut",
        "Cancelled",
        "passed on",
        "prio=",
        "slot=/ ticket=",
        "changed",
        "trimmed",
        "catalog put",
        "already ran",
        "no job",
        "released succeeded",
        "released failed exit=",
        "forget x by ops from ...:: stuck: Done",
        "forget x by ops from ...:: stuck: Refused",
        FULL_JOB,
        SWEPT_JOB,
    ];
    let mut runner = TestRunner::deterministic();
    for _ in 0..FULL_CASES {
        let seed = histories(120).new_tree(&mut runner).expect("no filter rejects").current();
        let mut table = LockTable::new(limits(seed.tight));
        let mut drawer = Drawer::new(&seed);
        let mut met = BTreeSet::new();
        for entry in &seed.entries {
            let (header, commands) = drawer.entry(entry, &table);
            let jobs_before = table.counts().jobs;
            let applied = table.apply(header, &commands);
            if table.all_jobs().any(|job| job.runs.len() > RUNS_MAX) {
                met.insert(FULL_JOB.to_owned());
            }
            if matches!(commands[..], [Command::SweepJobs { .. }])
                && table.counts().jobs < jobs_before
            {
                met.insert(SWEPT_JOB.to_owned());
            }
            met.extend(applied.outcomes.iter().map(|outcome| kind_of(&show::outcome(outcome))));
            met.extend(applied.events.iter().map(|event| kind_of(&show::event(event))));
        }
        missed.retain(|word| !met.iter().any(|kind| kind.contains(word)));
        if missed.is_empty() {
            break;
        }
    }
    assert!(missed.is_empty(), "never met: {missed:?}");
}

/// Text without the numbers in it.
fn kind_of(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

/// Observations across the entries of a history.
#[derive(Default)]
struct Watch {
    header: Option<Header>,
    revision: u64,
    token: u64,
    /// How often each ticket was overtaken since its priority last changed, and that priority.
    overtaken: BTreeMap<TicketId, (u8, u32)>,
}

fn check(seed: &HistorySeed) -> Result<(), TestCaseError> {
    let mut table = LockTable::new(limits(seed.tight));
    let mut naive = Naive::new(limits(seed.tight));
    let mut drawer = Drawer::new(seed);
    let mut watch = Watch::default();
    let mut history = format!("limits {}\n", print::all_limits(table.limits()));
    for entry in &seed.entries {
        let (header, commands) = drawer.entry(entry, &table);
        write_entry(&mut history, header, watch.header.replace(header), &commands);
        let before = table.clone();
        let applied = table.apply(header, &commands);
        let expected = naive.apply(header, &commands);
        let wrong = difference(&applied, &expected)
            .or_else(|| table.sound().first().map(|breach| format!("unsound: {breach}")))
            .or_else(|| watch.events(&applied, header, &before))
            .or_else(|| watch.line(&applied, &before, &table, &commands, seed.priorities))
            .or_else(|| passed_in_a_held_lock(&applied, &before, seed))
            .or_else(|| pages::difference(&table, &naive))
            .or_else(|| {
                (table.command_version() != naive.command_version())
                    .then(|| "another level".to_owned())
            })
            .or_else(|| (!naive.has_catalog(table.catalog())).then(|| "another catalog".to_owned()))
            .or_else(|| refusal_from_memory(&before, header, &commands, &applied.outcomes))
            .or_else(|| repeat_changes(&table, header, &commands, &applied.outcomes))
            .or_else(|| {
                (table.counts().ended != naive.ended_len()).then(|| "remembers too much".to_owned())
            });
        if let Some(wrong) = wrong {
            return Err(TestCaseError::fail(format!("{wrong}\n\nAs a scenario:\n\n{history}")));
        }
    }
    Ok(())
}

fn write_entry(history: &mut String, header: Header, before: Option<Header>, commands: &[Command]) {
    let mut write = || -> std::fmt::Result {
        if before.is_none_or(|before| before.at_ms != header.at_ms) {
            writeln!(history, "at {}", header.at_ms)?;
        }
        if before.is_none_or(|before| before.term != header.term) {
            writeln!(history, "term {}", header.term)?;
        }
        for (index, command) in commands.iter().enumerate() {
            let joined = if index == 0 { "" } else { "+ " };
            writeln!(history, "{joined}{}", print::line(command, header.term))?;
        }
        Ok(())
    };
    write().expect("writing to a string does not fail");
}

fn difference(applied: &Applied, expected: &Applied) -> Option<String> {
    for (index, (got, want)) in applied.outcomes.iter().zip(&expected.outcomes).enumerate() {
        if !same_outcome(got, want) {
            let (got, want) = (show::outcome(got), show::outcome(want));
            return Some(format!(
                "command {index} of the last entry\n  table: {got}\n  naive: {want}"
            ));
        }
    }
    if applied.called != expected.called {
        return Some(format!("called {:?} instead of {:?}", applied.called, expected.called));
    }
    if applied.events == expected.events {
        return None;
    }
    let all = |applied: &Applied| {
        applied.events.iter().map(show::event).collect::<Vec<_>>().join("\n    ")
    };
    Some(format!("events\n  table:\n    {}\n  naive:\n    {}", all(applied), all(expected)))
}

/// There may be several shortest cycles; which one is named does not matter.
fn same_outcome(got: &Outcome, want: &Outcome) -> bool {
    match (got, want) {
        (
            Outcome::Refused(Refusal::WouldDeadlock { cycle: got }),
            Outcome::Refused(Refusal::WouldDeadlock { cycle: want }),
        ) => got.len() == want.len() && got.first() == want.first(),
        _ => got == want,
    }
}

impl Watch {
    /// Revisions rise by one, tokens rise, and time never goes back.
    fn events(&mut self, applied: &Applied, header: Header, before: &LockTable) -> Option<String> {
        for event in &applied.events {
            self.revision += 1;
            if event.revision.0 != self.revision || event.at_ms != header.at_ms.max(before.at_ms())
            {
                return Some(format!("revision or date: {event:?}"));
            }
            if let EventKind::Granted { grant, .. } = &event.kind {
                if grant.token.0 <= self.token {
                    return Some(format!("token {} after {}", grant.token, self.token));
                }
                self.token = grant.token.0;
            }
        }
        None
    }

    /// Earlier waiters go first, and an often overtaken waiter gains priority.
    fn line(
        &mut self,
        applied: &Applied,
        before: &LockTable,
        after: &LockTable,
        commands: &[Command],
        priorities: bool,
    ) -> Option<String> {
        let waited: Vec<&Arc<Ticket>> = before
            .tickets()
            // A called ticket has its own permit, so nobody takes its turn.
            .filter(|old| !old.called && !applied.called.contains(&old.id))
            .filter(|old| old.attached && after.ticket(old.id).is_some_and(|new| new.attached))
            .collect();
        // A ticket that detached and came back within one entry may have been passed meanwhile.
        let stayed = !commands.iter().any(|command| matches!(command, Command::Detach { .. }));
        for event in &applied.events {
            let EventKind::Granted { grant, .. } = &event.kind else { continue };
            if was_called(grant.ticket, applied, before) {
                continue;
            }
            let arrival = grant.ticket.unwrap_or(TicketId(u64::MAX));
            for ticket in waited
                .iter()
                .filter(|ticket| ticket.resource == grant.resource && ticket.id < arrival)
            {
                if !priorities && stayed {
                    return Some(format!("#{} passed {}", grant.token, show::ticket(ticket)));
                }
                self.overtaken.entry(ticket.id).or_insert((ticket.priority, 0)).1 += 1;
            }
        }
        for ticket in after.tickets() {
            let Some(seen) = self.overtaken.get_mut(&ticket.id) else { continue };
            if seen.0 != ticket.priority {
                *seen = (ticket.priority, 0);
            }
            // A lowered bound counts from the next time on.
            let bound = before.limits().overtaken_max.max(after.limits().overtaken_max).max(4);
            if seen.1 > bound {
                return Some(format!("overtaken {} times: {}", seen.1, show::ticket(ticket)));
            }
        }
        None
    }
}

/// The order of such a grant was decided at its call.
fn was_called(ticket: Option<TicketId>, applied: &Applied, before: &LockTable) -> bool {
    ticket.is_some_and(|id| {
        applied.called.contains(&id) || before.ticket(id).is_some_and(|it| it.called)
    })
}

/// While a lock stays held, no later request passes a writer of its priority, whether that is attached or
/// away. It is judged from the events alone. Priorities are left to the naive table, since they change
/// without an event.
fn passed_in_a_held_lock(
    applied: &Applied,
    before: &LockTable,
    seed: &HistorySeed,
) -> Option<String> {
    if seed.priorities || before.command_version() < Command::SIXTH {
        return None;
    }
    let mut holders: BTreeMap<_, _> = before.grants().map(|it| (it.token, &it.resource)).collect();
    let writers = before.tickets().filter(|it| it.mode == Mode::Exclusive);
    let mut waiters: BTreeMap<_, _> = writers.map(|it| (it.id, &it.resource)).collect();
    for event in &applied.events {
        match &event.kind {
            EventKind::Queued { ticket, resource, mode: Mode::Exclusive, .. } => {
                waiters.insert(*ticket, resource);
            }
            EventKind::Left { ticket, .. } => drop(waiters.remove(ticket)),
            EventKind::Ended(record) => drop(holders.remove(&record.grant.token)),
            EventKind::Granted { grant, .. } => {
                let arrival = grant.ticket.unwrap_or(TicketId(u64::MAX));
                let was_held = holders.values().any(|resource| **resource == grant.resource);
                let mut earlier = waiters.range(..arrival);
                let passed = earlier.find(|(_, resource)| ***resource == grant.resource);
                if was_held
                    && !was_called(grant.ticket, applied, before)
                    && let Some((ticket, _)) = passed
                {
                    return Some(format!("#{} passed ticket {ticket} in a held lock", grant.token));
                }
                waiters.remove(&arrival);
                holders.insert(grant.token, &grant.resource);
            }
            _ => {}
        }
    }
    None
}

/// The leader refuses a new request from memory exactly if the log would find that it repeats a run.
fn refusal_from_memory(
    before: &LockTable,
    header: Header,
    commands: &[Command],
    outcomes: &[Outcome],
) -> Option<String> {
    let Command::Acquire(asked) = &commands[0] else { return None };
    let predicted = before.already_ran(asked, || header.at_ms).filter(|_| !before.remembers(asked));
    let agrees = match &outcomes[0] {
        Outcome::Refused(logged @ Refusal::AlreadyRan { .. }) => predicted.as_ref() == Some(logged),
        // An earlier check may refuse it for another reason.
        Outcome::Refused(_) => true,
        _ => predicted.is_none(),
    };
    (!agrees).then(|| format!("from memory: {predicted:?}"))
}

/// A repeat returns the same grant or ticket and has no other effect.
fn repeat_changes(
    table: &LockTable,
    header: Header,
    commands: &[Command],
    outcomes: &[Outcome],
) -> Option<String> {
    let ([command @ Command::Acquire(asked)], [first]) = (commands, outcomes) else { return None };
    asked.request_id.as_ref()?;
    // Reattaching removes the tickets of ending leases, which may cause a grant.
    if table.ending_leases().next().is_some() {
        return None;
    }
    let mut copy = table.clone();
    let again = copy.apply(header, std::slice::from_ref(command));
    let same = match (first, &again.outcomes[0]) {
        (Outcome::Granted { grant, .. }, Outcome::Granted { grant: second, repeat, .. }) => {
            *repeat && grant.token == second.token
        }
        (Outcome::Queued { ticket, .. }, Outcome::Queued { ticket: second, .. }) => {
            ticket == second
        }
        (Outcome::Granted { .. } | Outcome::Queued { .. }, _) => false,
        _ => true,
    };
    let refused = matches!(first, Outcome::Refused(_));
    let unchanged = again.events.is_empty() && copy.counts() == table.counts();
    (!same || !(unchanged || refused))
        .then(|| format!("a repeat: {}", show::outcome(&again.outcomes[0])))
}
