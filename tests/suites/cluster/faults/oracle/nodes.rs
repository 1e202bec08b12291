//! The journal tells what the night did to the nodes: its outages, crashes, gaps and elections.

use std::ops::RangeInclusive;

use leasehold_client::wire::api::Time;
use leasehold_harness::Value;

use super::LOCKS;
use super::log::{
    Call, Crash, LATE_MS, LOST_MS, Log, Outage, Outcome, SAMPLE_MS, Span, count, entries, items,
    take_oldest,
};
use super::reader::{Reading, number_before, words};

pub(super) fn judge(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    judge_all_outages(reading, log)?;
    judge_crashes(reading, log);
    judge_gaps(reading, log);
    judge_elections(reading, log);
    if reading.reader.role == "admin" {
        judge_failed_requests(reading, log);
        judge_incidents(reading, log)?;
    }
    Some(())
}

/// An outage hits everybody, so no scope or filter hides it.
fn judge_all_outages(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let listed = entries(&reading.journal, "outage");
    judge_outages(reading, log, "the journal", &listed);
    if reading.reader.sees_domain_of(LOCKS[0]) {
        let filtered = reading.api("journal?domain=payments")?;
        judge_outages(reading, log, "the journal of a domain", &entries(&filtered, "outage"));
    }
    if reading.reader.role == "admin" {
        for journal in &log.journals_in_isolation {
            let mut claimed = entries(journal, "outage");
            claimed.retain(|entry| entry["reason"] != "unconfirmed");
            refute_outages(reading, log, "an isolated follower", &claimed);
        }
    }
    Some(())
}

fn judge_outages(reading: &mut Reading<'_>, log: &Log, source: &str, listed: &[Value]) {
    refute_outages(reading, log, source, listed);
    let listed: Vec<_> = listed.iter().map(Span::of).collect();
    for core in log.outages.iter().filter_map(|outage| core(outage, log)) {
        if !listed.iter().any(|time| time.covers(core)) {
            reading.report(format!("{source} lacks the outage at {core:?}, and has {listed:?}"));
        }
    }
}

/// The part of an outage that neither the sampling nor a later crash of a witness can hide.
fn core(outage: &Outage, log: &Log) -> Option<Span> {
    let Outage { time, witnesses } = outage;
    let is_later = |crash: &&Crash| crash.time.from >= time.to && witnesses.contains(&crash.node);
    let lost_from = log.crashes.iter().filter(is_later).map(|crash| crash.lost().from);
    let to = lost_from.fold(time.to - SAMPLE_MS, u64::min);
    Some(Span { from: time.from + LATE_MS, to }).filter(|core| core.from <= core.to)
}

/// A grant proves that a node has led, also in a gap.
fn refute_outages(reading: &mut Reading<'_>, log: &Log, source: &str, listed: &[Value]) {
    for time in listed.iter().map(Span::of) {
        let mut grants = log.calls.iter().filter(|call| call.outcome == Outcome::Granted);
        if let Some(grant) = grants.find(|call| time.covers(call.time.widened(LATE_MS))) {
            reading.report(format!("{source} has an outage at {time:?}, in spite of {grant:?}"));
        }
    }
}

fn judge_crashes(reading: &mut Reading<'_>, log: &Log) {
    let mut listed = entries(&reading.journal, "crash");
    for crash in &log.crashes {
        match take_oldest(&mut listed, crash.time, |entry| entry["node"] == crash.node) {
            None => reading.report(format!("{crash:?} is not listed")),
            Some(entry) if Span::of(&entry).ms() > LOST_MS => {
                reading.report(format!("{crash:?} is dated only to {:?}", Span::of(&entry)));
            }
            Some(_) => {}
        }
    }
    for entry in listed {
        reading.report(format!("this crash did not happen: {entry}"));
    }
}

/// Only a crash leaves a gap: one, in the record of its own node, and a short one.
fn judge_gaps(reading: &mut Reading<'_>, log: &Log) {
    let mut gaps: Vec<_> = items(&reading.journal["gaps"]).iter().rev().cloned().collect();
    for crash in &log.crashes {
        let gap = take_oldest(&mut gaps, crash.time, |gap| gap["node"] == crash.node);
        if let Some(gap) = gap.as_ref().map(Span::of).filter(|gap| gap.ms() > LOST_MS) {
            reading.report(format!("{crash:?} has left a gap at {gap:?}"));
        }
    }
    for gap in gaps {
        reading.report(format!("no crash explains the gap {gap}"));
    }
}

/// Each new leader is listed, and there are no more of them than Raft has had terms.
fn judge_elections(reading: &mut Reading<'_>, log: &Log) {
    let listed = entries(&reading.journal, "leader");
    let listed = Vec::from_iter(listed.iter().map(|it| (count(&it["node"]), Span::of(it))));
    for (before, after) in log.leaders.iter().zip(log.leaders.iter().skip(1)) {
        let mut elected = listed.clone();
        // A winner may note its election just after it was seen to lead.
        elected.retain(|(node, time)| {
            let [from, to] = [before, after]
                .map(|leader| leader.seen_ms + if *node == leader.node { LATE_MS } else { 0 });
            from < time.from && time.from <= to
        });
        let is_missing = before.node != after.node && elected.iter().all(|it| it.0 != after.node);
        elected.retain(|(_, time)| time.from <= after.seen_ms);
        if is_missing || elected.len() as u64 > after.term.saturating_sub(before.term) {
            reading.report(format!("from {before:?} to {after:?}, the leaders are {elected:?}"));
        }
    }
}

/// The rows of an outage count the requests that failed in it, and no others.
fn judge_failed_requests(reading: &mut Reading<'_>, log: &Log) {
    let mut rows = entries(&reading.journal, "refusal");
    rows.retain(|row| row["reason"] == "no_leader");
    for outage in entries(&reading.journal, "outage").iter().map(Span::of) {
        let around = outage.widened(LATE_MS);
        let mut told = 0;
        for row in &rows {
            let time = Span::of(row);
            if around.covers(time) {
                told += count(&row["count"]);
            } else if time.meets(outage) {
                reading.report(format!("this row reaches beyond the outage at {outage:?}: {row}"));
            }
        }
        let what = format!("the count of failed requests in the outage at {outage:?}");
        reading.compare(&what, told, failed(log, &[outage], around));
    }
}

/// The line of an outage on the Journal page says how many requests failed.
fn judge_incidents(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let html = reading.page("journal?limit=200")?;
    let mut outages: Vec<_> = entries(&reading.journal, "outage").iter().map(Span::of).collect();
    for incident in html.split("<details id=\"incident-").skip(1) {
        let line = words(incident, "<summary>", "</summary>").unwrap_or_default();
        if !line.iter().any(|word| word == "Outage") {
            continue;
        }
        let summary = incident.split("</summary>").next().unwrap_or_default();
        let of_line = times_in(summary);
        let own: Vec<_> =
            outages.extract_if(.., |it| of_line.widened(SAMPLE_MS).covers(*it)).collect();
        // Requests may also fail in the incident's other steps, such as a node's start.
        let around =
            times_in(incident.split("</details>").next().unwrap_or_default()).widened(LATE_MS);
        let told = number_before(&line, "request").unwrap_or_default();
        let what = format!("the count of failed requests in \"{}\"", line.join(" "));
        reading.compare(&what, told, failed(log, &own, around));
    }
    for outage in outages {
        reading.report(format!("/ui/journal has no line for the outage at {outage:?}"));
    }
    Some(())
}

/// From the requests that failed during the `outages`, to all that may have failed `around` them.
fn failed(log: &Log, outages: &[Span], around: Span) -> RangeInclusive<u64> {
    let is_outside = |call: &Call| !outages.iter().any(|time| time.has(call.time.to));
    let is_lost = |call: &Call| is_outside(call) || log.may_lack(call);
    log.bounds(&[Outcome::NoLeader], |call| around.meets(call.time), is_lost)
}

/// From the earliest to the latest time that `html` shows.
fn times_in(html: &str) -> Span {
    let dates = html.split("datetime=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let times = dates.map(|date| Time::parse(date).expect("a time").0);
    let from = times.clone().min().expect("a line has a time");
    Span { from, to: times.max().unwrap_or(from) }
}
