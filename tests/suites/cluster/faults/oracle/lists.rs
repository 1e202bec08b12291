//! The lists of attempts and of grants have one row for each, and no other rows.

use std::collections::BTreeSet;

use super::QUIET_LOCK;
use super::log::Outcome::{Denied, Granted, Held, NoLeader, Shed};
use super::log::{Call, Log};
use super::reader::{Reading, number_before, words};

pub(super) fn judge(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    judge_attempts(reading, log)?;
    judge_history(reading, log)
}

/// "All attempts" lists the acquires, and no refused renewal or release.
fn judge_attempts(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let html = reading.page(&format!("job?resource={QUIET_LOCK}"))?;
    let rows = html.split("<tr id=\"attempt-").skip(1);
    let outcomes: Vec<_> = rows.filter_map(|row| words(row, "class=\"status", "</td>")).collect();
    let told = outcomes.iter().map(|words| number_before(words, "times").unwrap_or(1)).sum();

    let is_attempt = |call: &Call| call.lock == QUIET_LOCK && call.is_acquire;
    // Grants come from the history, of which a crash takes nothing.
    let is_lost = |call: &Call| call.outcome != Granted && log.may_lack(call);
    let bounds = log.bounds(&[Granted, Held, Shed, Denied, NoLeader], is_attempt, is_lost);
    let outcomes: Vec<_> = outcomes.iter().map(|words| words.join(" ")).collect();
    reading.compare(&format!("the number of attempts in {outcomes:?}"), told, bounds);
    Some(())
}

/// Following Next through the history gives each grant once.
fn judge_history(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let mut listed = BTreeSet::new();
    let mut next = Some("history?limit=25".to_owned());
    while let Some(page) = next {
        let html = reading.page(&page)?;
        for row in html.split("<tr id=\"grant-").skip(1) {
            let token = row.split('"').next().and_then(|token| token.parse::<u64>().ok());
            if !listed.insert(token.expect("a row has its token")) {
                reading.report(format!("/ui/{page} repeats the token {token:?}"));
                // Next may lead in a circle.
                return Some(());
            }
        }
        next = html.split_once("\" rel=\"next\"").and_then(|(before, _)| {
            Some(before.rsplit_once("href=\"")?.1.replace("&#38;", "&").replace("&amp;", "&"))
        });
    }
    let granted = log.calls.iter().filter_map(|call| call.token);
    let missing: Vec<_> = granted.filter(|token| !listed.contains(token)).collect();
    if !missing.is_empty() {
        reading.report(format!("/ui/history lacks the tokens {missing:?}"));
    }
    let bounds = log.bounds(&[Granted], |call| call.is_acquire, |_| false);
    reading.compare("the number of grants in /ui/history", listed.len() as u64, bounds);
    Some(())
}
