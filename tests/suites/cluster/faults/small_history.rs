//! A history that the load overruns, and what each node must have on record all the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use leasehold_harness::{About, Breach, Cluster, History, Roaming, Value, ask, json, with, within};

use super::scene::Scene;
use super::verdict;
use super::workload::{END, Feature};
use crate::TIMEOUT;
use crate::reserve::{self, HISTORY_MAX, JOB, QUIET, UNCLAIMED};

/// The job's "day" outlasts the 400 days by which a trial sets the clocks ahead.
const PERIOD: &str = "12000h";
/// The reserve is a quarter of the history, and up to three bindings share it with the domain.
const QUIET_GRANTS_MAX: usize = HISTORY_MAX / 4 / 4;
/// Short enough that the job asks each leader.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// After this time without an answer, a call is tried at another node.
const ATTEMPT: Duration = Duration::from_secs(4);

/// Makes the first grants of a trial, so that the first trim meets them.
pub(super) fn prepare(cluster: &Cluster) {
    reserve::claim_shares(cluster, PERIOD);
    for resource in [JOB, &format!("{QUIET}/0"), UNCLAIMED] {
        reserve::run_job(cluster, resource, "first");
    }
}

/// Keeps asking for the job's lock, and rarely for a quiet one. The events show what was granted.
pub(super) fn keep_asking(scene: &Scene) {
    let mut roaming = Roaming::by(scene.book.clone());
    roaming.try_for(ATTEMPT);
    let ttl_ms = scene.workload.ttl_min.as_millis() as u64;
    let unclaimed = format!("/v1/grants?resource={UNCLAIMED}");
    let began = Instant::now();
    let mut quiet_grants = 1;
    while scene.goes_on() {
        std::thread::sleep(ASK_EVERY);
        let page = roaming.attempt(|client| client.try_call("GET", &unclaimed, &[], b""));
        let has_trimmed = page.is_some_and(|page| page.json()["items"] == json!([]));
        let answer = roaming.post("/v1/acquire-lock", &ask(JOB, "job", ttl_ms), ATTEMPT);
        match answer {
            Some(answer) if answer.status == 200 => {
                scene
                    .history
                    .broken(About::lock(JOB), format!("the daily job ran again: {answer}"));
            }
            Some(answer) if answer.status == 403 && has_trimmed => {
                scene.count_use(Feature::SmallHistory);
            }
            _ => {}
        }

        // The pauses double, so that these few grants spread over a trial of any length.
        if quiet_grants < QUIET_GRANTS_MAX && began.elapsed().as_secs() >= 1 << quiet_grants {
            let request = ask(&format!("{QUIET}/{quiet_grants}"), QUIET, ttl_ms);
            let request = with(request, json!({"request_id": quiet_grants.to_string()}));
            roaming.post("/v1/acquire-lock", &request, ATTEMPT);
            quiet_grants += 1;
        }
    }
}

/// Checks the reserve of each node against the events of all locks.
pub(super) fn judge_reserve(cluster: &Cluster, history: &History, events: &[Value]) {
    let grants_of = |prefix: &str| -> Vec<&Value> {
        let grants = events.iter().filter(|event| event["event"] == "granted");
        grants.filter(|event| text(event, "resource").starts_with(prefix)).collect()
    };
    let of_job = grants_of(JOB);
    let of_domain = grants_of(QUIET);
    assert!(!of_domain.is_empty(), "the watcher has not seen the quiet domain");
    if of_job.len() != 1 {
        history.broken(
            About::lock(JOB),
            format!("the daily job did not run exactly once: {of_job:?}"),
        );
    }
    for id in cluster.ids() {
        let records = trimmed_records(cluster, id);
        for grant in of_job.iter().chain(&of_domain) {
            if !records.iter().any(|record| token(record) == token(grant)) {
                history
                    .broken(About::event(grant), format!("the reserve of node {id} lacks {grant}"));
            }
        }
    }
}

/// Judges the records node by node, because each trims at its own moments. Returns all breaches.
pub(super) fn judge_records(cluster: &Cluster, history: &History, events: &[Value]) -> Vec<Breach> {
    let mut found = history.breaches();
    let mut ended_by_token = BTreeMap::new();
    for id in cluster.ids() {
        let records = trimmed_records(cluster, id);
        history.judge_record(&records);
        history.judge_events(events, &records);
        let excused = excused_absences(events, &records);
        for mut breach in history.breaches() {
            if !excused.contains(&breach.verdict) {
                breach.verdict.insert_str(0, &format!("node {id}: "));
                found.push(breach);
            }
        }

        for record in records.iter().filter(|record| has_ended(record)) {
            let other = ended_by_token.entry(token(record)).or_insert_with(|| record.clone());
            if *other != *record {
                let verdict = format!("node {id} has {record}, and another has {other}");
                found.push(Breach::new(About::grant(token(record)), verdict));
            }
        }
    }
    found
}

/// What the checker says of missing grants that ended before the newest [`HISTORY_MAX`] records.
fn excused_absences(events: &[Value], records: &[Value]) -> BTreeSet<String> {
    let mut ended: Vec<&Value> = records.iter().filter(|record| has_ended(record)).collect();
    assert!(ended.len() >= HISTORY_MAX, "a node has only {} records", ended.len());
    // All times are UTC in one format, so they sort as text.
    ended.sort_by_key(|&record| text(record, "ended_at"));
    // A trim may cut through this millisecond.
    let edge = text(ended[ended.len() - HISTORY_MAX], "ended_at");
    ended.retain(|record| text(record, "ended_at") > edge);
    let newest: BTreeSet<u64> = ended.into_iter().map(token).collect();

    // Of all events, only an end names the time of its grant.
    let ends = events.iter().filter(|event| !event["granted_at"].is_null());
    let mut excused = BTreeSet::new();
    for end in ends.take_while(|end| !newest.contains(&token(end))) {
        let [resource, client, how] = ["resource", "client_id", "event"].map(|it| text(end, it));
        let token = token(end);
        excused.insert(format!("{resource}: {token} of {client} is not on record"));
        excused.insert(format!("{token} ended as {how} to the watcher, and as null on record"));
    }
    excused
}

fn trimmed_records(cluster: &Cluster, id: u64) -> Vec<Value> {
    within(TIMEOUT, &format!("node {id} has the last grant, and has trimmed the first"), || {
        let records = verdict::records_of(cluster, id)?;
        let has = |lock: &str| records.iter().any(|it| it["resource"] == lock && has_ended(it));
        let is_due = has(END) && !has(UNCLAIMED);
        is_due.then_some(records)
    })
}

fn has_ended(record: &Value) -> bool {
    !record["how"].is_null()
}

fn token(json: &Value) -> u64 {
    json["token"].as_u64().expect("a token")
}

fn text<'a>(json: &'a Value, field: &str) -> &'a str {
    json[field].as_str().unwrap_or_default()
}
