//! The journal lists what happened, and nothing that did not.

use leasehold_harness::Value;

use super::LOCKS;
use super::callers::RULED_JOBS;
use super::figures::sum_of;
use super::log::{Call, Log, Outcome, Span, count, items, text};
use super::night::Step;
use super::reader::{Reading, number, words};

/// A node samples its role once a second.
const SAMPLE_MS: u64 = 1_000;
/// On a busy machine, a sample may come that late.
const LATE_MS: u64 = 2 * SAMPLE_MS;
/// The leader measures a wait between two entries of its log, whose times are coarse.
const WAIT_ERROR_MS: u64 = 250;

pub(super) fn judge(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    for step in Step::unproven(log, &reading.gaps()) {
        reading.report(format!("the gaps leave nothing of {step:?} to compare"));
    }
    judge_all_outages(reading, log)?;
    judge_crashes(reading, log);
    judge_actions(reading, log);
    judge_counts(reading, log)?;
    judge_waits(reading, log)?;
    if reading.reader.role == "admin" {
        judge_bad_credentials(reading, log)?;
        judge_blame(reading, log)?;
    }
    Some(())
}

fn entries(journal: &Value, kind: &str) -> Vec<Value> {
    let all = items(&journal["entries"]).iter().chain(items(&journal["actions"]));
    all.filter(|entry| entry["kind"] == kind).cloned().collect()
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
    let gaps = reading.gaps();
    refute_outages(reading, log, source, listed);
    let listed: Vec<_> = listed.iter().map(Span::of).collect();
    let mut compared = 0;
    for outage in &log.outages {
        let core = Span { from: outage.time.from + LATE_MS, to: outage.time.to - SAMPLE_MS };
        if gaps.hide_any_of(&outage.witnesses, core) {
            continue;
        }
        compared += 1;
        if !listed.iter().any(|time| time.covers(core)) {
            reading.report(format!("{source} lacks {outage:?}, and has {listed:?}"));
        }
    }
    // Only a crash, then or later, can take the record of an outage.
    let last_crash_ms = log.crashes.last().map_or(0, |(_, time)| time.to);
    if compared == 0 && log.outages.iter().any(|it| it.time.from > last_crash_ms + LATE_MS) {
        reading.report("the gaps leave no outage to compare".to_owned());
    }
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
    for (node, time) in &log.crashes {
        if !take_oldest(&mut listed, *time, |entry| entry["node"] == *node) {
            reading.report(format!("the crash of node {node} at {time:?} is not listed"));
        }
    }
    for entry in listed {
        reading.report(format!("this crash did not happen: {entry}"));
    }
}

fn judge_actions(reading: &mut Reading<'_>, log: &Log) {
    let reader = reading.reader;
    let mut listed =
        ["binding", "member", "action"].map(|it| entries(&reading.journal, it)).concat();
    let reads_audit = matches!(reader.role, "admin" | "operator");
    if !reads_audit && let Some(entry) = listed.iter().find(|it| it["principal"].is_string()) {
        reading.report(format!("it may not read the audit log, but gets {entry}"));
    }
    for action in &log.actions {
        let is_its_own = reads_audit && action.lock.is_some_and(|lock| reader.sees(lock));
        let is_due = reader.role == "admin" || is_its_own || action.name.ends_with("_node");
        let is_same = |entry: &Value| {
            text(&entry["reason"]) == action.name && entry["resource"].as_str() == action.lock
        };
        if is_due && !take_oldest(&mut listed, action.time, is_same) {
            reading.report(format!("{action:?} is not listed"));
        }
    }
}

/// Removes the entry of one event, so that it cannot stand for a second one.
fn take_oldest(listed: &mut Vec<Value>, time: Span, is_same: impl Fn(&Value) -> bool) -> bool {
    let is_then = |entry: &Value| Span::of(entry).meets(time.widened(SAMPLE_MS));
    let found = listed.iter().rposition(|entry| is_same(entry) && is_then(entry));
    found.map(|index| listed.remove(index)).is_some()
}

fn judge_counts(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let reader = reading.reader;
    let gaps = reading.gaps();
    let is_capped = reading.journal["capped"] == true;
    for (outcome, kind) in [(Outcome::Shed, "shed"), (Outcome::Denied, "denial")] {
        // Of a flood, only the domain is kept.
        let is_nameless = |call: &Call| is_capped && !reader.sees_domain_of(call.lock);
        let is_lost = |call: &Call| gaps.hide(call) || is_nameless(call);
        let bounds = log.bounds(&[outcome], |call| reader.sees(call.lock), is_lost);
        let told = sum_of(&reading.journal["counts"], kind);
        reading.compare(&format!("the journal's count of {kind}"), told, bounds);
    }
    let html = reading.page("journal")?;
    let chips = html.split_once("class=\"counts\"").unwrap_or_default().1;
    for kind in ["outage", "crash", "shed", "denial", "wait", "access", "member", "action"] {
        let listed = sum_of(&entries(&reading.journal, kind).into(), kind) as f64;
        let chip = words(chips, &format!("kind={kind}"), "</a>").unwrap_or_default();
        let shown = number(&chip, "").unwrap_or_default();
        reading.compare(&format!("the count of {kind} on /ui/journal"), shown, listed..=listed);
    }
    Some(())
}

/// The rows that name a job and its binding count the denials of that job, and no others.
fn judge_blame(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let gaps = reading.gaps();
    let html = reading.page("")?;
    for (job, _) in RULED_JOBS {
        let is_its = |call: &Call| call.client.starts_with(job);
        let bounds = log.bounds(&[Outcome::Denied], is_its, |call| gaps.hide(call));
        let mut listed = entries(&reading.journal, "denial");
        listed.retain(|entry| entry["binding"] == job);
        let told = sum_of(&listed.into(), "denial");
        reading.compare(&format!("the denials by {job}"), told, bounds.clone());
        // Overview has room for only a few rows. A concern above them can link to the binding too.
        let rows = html.split("<tr id=\"entry-").skip(1).filter_map(|it| it.split("</tr>").next());
        let extents = rows.filter_map(|row| words(row, &format!("binding?name={job}\""), "</b>"));
        for shown in extents.filter_map(|extent| number(&extent, "")) {
            let at_most = 0.0..=*bounds.end() as f64;
            reading.compare(&format!("the denials by {job} on /ui/"), shown, at_most);
        }
    }
    Some(())
}

fn judge_waits(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let gaps = reading.gaps();
    for wait in log.waits.iter().filter(|wait| !gaps.hide(&wait.call)) {
        let Call { client, lock, time, .. } = &wait.call;
        // A reader who may not see it asks too, and must learn nothing.
        let listed = entries(&reading.api(&format!("journal?client_id={client}"))?, "wait");
        if !reading.reader.sees(lock) {
            continue;
        }
        let [entry] = &listed[..] else {
            reading.report(format!("{wait:?} is listed {} times", listed.len()));
            continue;
        };
        let bounds = wait.held_ms - WAIT_ERROR_MS..=time.ms() + WAIT_ERROR_MS;
        reading.compare(&format!("the wait of {client}"), count(&entry["waited_ms"]), bounds);
        if entry["behind"] != wait.culprit {
            let blamed = &entry["behind"];
            reading.report(format!("{client} waited behind {}, not {blamed}", wait.culprit));
        } else if !reading.page(&format!("journal?client_id={client}"))?.contains(&wait.culprit) {
            reading.report(format!("/ui/journal does not name the culprit of {wait:?}"));
        }
    }
    Some(())
}

fn judge_bad_credentials(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let gaps = reading.gaps();
    let is_due = |call: &&Call| call.outcome == Outcome::BadCredential && !gaps.hide(call);
    for Call { client, lock, .. } in log.calls.iter().filter(is_due) {
        let journal = reading.api(&format!("journal?client_id={client}"))?;
        if !entries(&journal, "access").iter().any(|entry| entry["resource"] == *lock) {
            reading.report(format!("the failed credential of {client} is not listed"));
        } else if !reading.page(&format!("client?client_id={client}"))?.contains(lock) {
            reading.report(format!("the page of {client} lacks its attempt"));
        }
    }
    Some(())
}
