//! Counts, shares, rates and latencies. The log bounds the API, and the pages must repeat the API.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use leasehold_client::wire::api::Time;
use leasehold_harness::{Response, Value};

use super::STRANGER;
use super::callers::RULED_JOBS;
use super::log::Outcome::{
    self, Denied, Granted, Held, Mistaken, NoLeader, Released, Shed, Unknown,
};
use super::log::{Call, LOST_MS, Log, SHARED_MS, Shown, Span, count, items, now_ms, sum_of, text};
use super::reader::{Reading, number, words};

/// Each with its kind in the API and in the metrics.
const REFUSALS: [(Outcome, &str); 5] = [
    (Shed, "shed"),
    (Denied, "policy"),
    (NoLeader, "unavailable"),
    (Held, "contention"),
    (Mistaken, "client"),
];
/// The start of a tile's label, and its kind of refusal.
const TILES: [(&str, &str); 3] =
    [("Shed<", "shed"), ("Denied", "policy"), ("Unavailable", "unavailable")];
/// Pages round a share to a tenth of a percent.
const SHARE_ERROR: f64 = 0.1;
/// Percentiles are exact to about 3 %, and pages round to three digits.
const RELATIVE_ERROR: f64 = 0.05;

/// Every process was scraped just before its end, so no crash excuses a counter.
pub(super) fn judge_metrics(scrapes: &[Response], log: &Log) -> Vec<String> {
    let mut findings = Vec::new();
    let mut compare = |name: &str, label: (&str, &str), outcomes: &[Outcome]| {
        let told: u64 = scrapes.iter().map(|scrape| scrape.total(name, &[label])).sum();
        let bounds = log.bounds(outcomes, |_| true, |_| false);
        if !bounds.contains(&told) {
            findings.push(format!("{name} with {label:?} is {told}, not in {bounds:?}"));
        }
    };
    for (outcome, kind) in REFUSALS {
        compare("leasehold_operations_total", ("outcome", kind), &[outcome]);
    }
    compare("leasehold_operations_total", ("outcome", "ok"), &[Granted, Released]);
    compare("leasehold_operation_seconds_count", ("operation", "acquire"), &[Granted]);
    compare("leasehold_shed_total", ("reason", "queue_full"), &[Shed]);
    if scrapes.iter().any(|scrape| String::from_utf8_lossy(&scrape.body).contains(STRANGER)) {
        findings.push(format!("/metrics names {STRANGER}"));
    }
    findings
}

/// A count that a node has shown never falls, unless a crash came too soon after it.
pub(super) fn judge_growth(log: &Log) -> Vec<String> {
    let is_settled = |earlier: &Shown, later: &Shown| {
        let at_risk = Span { from: earlier.time.from - SHARED_MS, to: earlier.time.to + LOST_MS };
        let mut crashes = log.crashes.iter().filter(|crash| crash.time.from <= later.time.to);
        earlier.time.to + SHARED_MS <= later.time.from
            && !crashes.any(|crash| crash.time.meets(at_risk))
    };
    let fall = |later: &Shown| {
        let mut settled = log.shown.iter().rev().filter(|earlier| is_settled(earlier, later));
        let earlier =
            settled.find(|it| it.counts.iter().any(|(name, n)| later.counts[name] < *n))?;
        let [earlier, later] = [earlier, later]
            .map(|it| format!("{:?} on node {} at {:?}", it.counts, it.node, it.time));
        Some(format!("a count has fallen from {earlier} to {later}"))
    };
    log.shown.iter().filter_map(fall).collect()
}

pub(super) fn judge(reading: &mut Reading<'_>, log: &Log) -> Option<()> {
    let reader = reading.reader;
    let Some(query) = reader.figures_query() else {
        // It gets no figures, but its Overview could leak.
        return reading.page("").map(drop);
    };
    let is_seen = |call: &Call| reader.sees_domain_of(call.lock);
    let bounds = |outcomes: &[Outcome]| log.bounds(outcomes, is_seen, |call| log.may_lack(call));

    let performance = reading.api(&format!("performance{query}"))?;
    for (outcome, name) in [(Granted, "acquire"), (Released, "release")] {
        let told = count(&performance[name]["total"]["count"]);
        reading.compare(&format!("the count of {name}"), told, bounds(&[outcome]));
    }
    judge_latency(reading, log, &performance["acquire"]["total"]);

    let refusals = reading.api(&format!("refusals{query}"))?;
    for (outcome, kind) in REFUSALS {
        let told = sum_of(&refusals["reasons"], kind);
        reading.compare(&format!("the count of {kind}"), told, bounds(&[outcome]));
    }
    let requests = bounds(&[Granted, Released, Held, Shed, Denied, NoLeader, Mistaken]);
    reading.compare("the count of requests", count(&refusals["requests"]), requests);

    // A freeze covers all locks, so only a reader without a scope may see its denials.
    // The bindings of the ruled jobs cover one domain.
    let is_ruled = |call: &Call| RULED_JOBS.iter().any(|(job, _)| call.client.starts_with(job));
    let is_binding_seen = |call: &Call| query.is_empty() || (is_ruled(call) && is_seen(call));
    judge_verdicts(reading, log.bounds(&[Denied], is_binding_seen, |call| log.may_lack(call)))?;

    for page in ["", "performance"] {
        let html = reading.page(page)?;
        judge_tiles(
            reading,
            page,
            &html,
            &refusals,
            count(&performance["acquire"]["total"]["count"]),
        );
        if page.is_empty() {
            let p99_us = count(&performance["acquire"]["total"]["p99_us"]) as f64;
            let shown = tile(&html, "Acquire P99").and_then(|words| micros(&words));
            reading.compare("the P99 of Overview", shown, about(p99_us, p99_us));
        }
        let is_shaded = html.contains("chart-outage");
        let has_outage = sum_of(&reading.journal["counts"], "outage") > 0;
        if is_shaded != has_outage {
            reading.report(format!("the charts of /ui/{page} and the API disagree on outages"));
        }
        if let Some(words) = tile(&html, "Downtime")
            && number(&words[..1], "").is_some() != has_outage
        {
            reading.report(format!("the downtime on /ui/{page} is {words:?}, unlike the API's"));
        }
    }
    Some(())
}

fn judge_verdicts(reading: &mut Reading<'_>, denied: RangeInclusive<u64>) -> Option<()> {
    let verdicts = reading.api("verdicts")?;
    let rows = items(&verdicts["bindings"]).iter();
    let of_bindings = rows.map(|row| count(&row["enforced"]["deny"])).sum();
    reading.compare("the denials of the bindings", of_bindings, denied);
    let of_steps = items(&verdicts["enforced"]).iter().map(|step| count(&step["deny"])).sum();
    reading.compare("the denials in the chart", of_steps, of_bindings..=of_bindings);
    reading.page("policies").map(drop)
}

/// A client measures more than the leader, so its n-th slowest grant bounds the leader's.
fn judge_latency(reading: &mut Reading<'_>, log: &Log, told: &Value) {
    let took_us = |call: &Call| match call.outcome {
        Granted => Some((call.time.ms() + 1) * 1_000),
        Unknown => Some(u64::MAX),
        _ => None,
    };
    let mut slowest: Vec<_> = log.calls.iter().filter_map(took_us).collect();
    slowest.sort_by_key(|us| Reverse(*us));
    for (name, percent_above) in [("p50_us", 50), ("p99_us", 1)] {
        let above = count(&told["count"]).saturating_sub(1) * percent_above / 100;
        let most_us = slowest.get(above as usize).copied().unwrap_or_default();
        reading.compare(name, told[name].as_f64(), about(1.0, most_us as f64));
    }
}

fn judge_tiles(reading: &mut Reading<'_>, page: &str, html: &str, refusals: &Value, grants: u64) {
    let refused_acquires =
        ["shed", "policy", "contention"].map(|kind| sum_of(&refusals["reasons"], kind));
    let acquires = grants + refused_acquires.iter().sum::<u64>();
    for (label, kind) in TILES {
        // Overview need only tell what is shed.
        let is_required = !page.is_empty() || kind == "shed";
        let Some(words) = tile(html, label).or(is_required.then(Vec::new)) else { continue };
        let what = |figure| format!("the {figure} of {kind} on /ui/{page} {words:?}");
        let refused = sum_of(&refusals["reasons"], kind) as f64;
        reading.compare(&what("count"), number(&words, ""), Some(refused)..=Some(refused));

        // Only acquires are shed.
        let all = if kind == "shed" { acquires } else { count(&refusals["requests"]) };
        let percent = 100.0 * refused / all as f64;
        let shown = number(&words, "%");
        if shown.is_some() || (!page.is_empty() && percent > SHARE_ERROR) {
            let bounds = Some(percent - SHARE_ERROR)..=Some(percent + SHARE_ERROR);
            reading.compare(&what("share"), shown, bounds);
        }
        if let Some(rate) = number(&words, "/s") {
            let window = Span::of(&refusals["window"]);
            let kept_since = Time::parse(text(&reading.journal["kept_since"])).expect("a time");
            let from = window.from.max(kept_since.0);
            let lost_ms: u64 = items(&refusals["window"]["lost_ms"]).iter().map(count).sum();
            // The period has grown since the API answered, and a gap may have grown with it.
            let rate_at = |ms: u64| refused * 1e3 / ms.saturating_sub(from + lost_ms) as f64;
            reading.compare(
                &what("rate"),
                Some(rate),
                about(rate_at(now_ms()), rate_at(window.to)),
            );
        }
    }
}

fn tile(html: &str, label: &str) -> Option<Vec<String>> {
    let mut tiles = html.split("class=\"tile\"").skip(1);
    let has_label =
        |tile: &&str| tile.split("<span>").nth(1).is_some_and(|it| it.starts_with(label));
    words(tiles.find(has_label)?, "</span>", "</div>")
}

fn micros(words: &[String]) -> Option<f64> {
    let unit = match words.get(1)?.as_str() {
        "s" => 1e6,
        "ms" => 1e3,
        _ => 1.0,
    };
    Some(number(words, "")? * unit)
}

/// A figure that is absent lies outside.
fn about(least: f64, most: f64) -> RangeInclusive<Option<f64>> {
    Some(least * (1.0 - RELATIVE_ERROR))..=Some(most * (1.0 + RELATIVE_ERROR))
}
