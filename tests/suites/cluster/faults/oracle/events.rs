//! The journal lists what happened, and nothing that did not.

use leasehold_harness::Value;

use super::callers::RULED_JOBS;
use super::log::{Call, Log, Outcome, count, entries, sum_of, take_oldest, text, total};
use super::reader::{Reading, number, words};

/// The leader measures a wait between two entries of its log, whose times are coarse.
const WAIT_ERROR_MS: u64 = 250;

pub(super) fn judge(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    judge_actions(reading, log);
    judge_counts(reading, log)?;
    judge_waits(reading, log)?;
    if reading.reader.role == "admin" {
        judge_bad_credentials(reading, log)?;
        judge_blame(reading, log)?;
        judge_lapses(reading, log)?;
    }
    Some(())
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
        if is_due && take_oldest(&mut listed, action.time, is_same).is_none() {
            reading.report(format!("{action:?} is not listed"));
        }
    }
}

fn judge_counts(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let reader = reading.reader;
    let is_capped = reading.journal["capped"] == true;
    for (outcome, kind) in [(Outcome::Shed, "shed"), (Outcome::Denied, "denial")] {
        // Of a flood, only the domain is kept.
        let is_nameless = |call: &Call| is_capped && !reader.sees_domain_of(call.lock);
        let is_lost = |call: &Call| log.may_lack(call) || is_nameless(call);
        let bounds = log.bounds(&[outcome], |call| reader.sees(call.lock), is_lost);
        let told = sum_of(&reading.journal["counts"], kind);
        reading.compare(&format!("the journal's count of {kind}"), told, bounds);
    }
    let html = reading.page("journal")?;
    let chips = html.split_once("class=\"counts\"").unwrap_or_default().1;
    for kind in ["outage", "crash", "shed", "denial", "wait", "access", "member", "action"] {
        let listed = total(&reading.journal, kind) as f64;
        let chip = words(chips, &format!("kind={kind}"), "</a>").unwrap_or_default();
        let shown = number(&chip, "").unwrap_or_default();
        reading.compare(&format!("the count of {kind} on /ui/journal"), shown, listed..=listed);
    }
    Some(())
}

/// The rows that name a job and its binding count the denials of that job, and no others.
fn judge_blame(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let html = reading.page("")?;
    for (job, _) in RULED_JOBS {
        let is_its = |call: &Call| call.client.starts_with(job);
        let bounds = log.bounds(&[Outcome::Denied], is_its, |call| log.may_lack(call));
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
    for wait in log.waits.iter().filter(|wait| !log.may_lack(&wait.call)) {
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

/// An expiry and the late renewal after it are each listed once.
fn judge_lapses(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    for Call { client, .. } in log.lapses.iter().filter(|call| !log.may_lack(call)) {
        let journal = reading.api(&format!("journal?client_id={client}"))?;
        for kind in ["expiry", "stale_holder"] {
            reading.compare(&format!("the {kind} of {client}"), total(&journal, kind), 1..=1);
        }
    }
    Some(())
}

fn judge_bad_credentials(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let is_due = |call: &&Call| call.outcome == Outcome::BadCredential && !log.may_lack(call);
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
