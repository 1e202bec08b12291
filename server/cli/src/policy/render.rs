//! Formats the results of the `policy` commands for people. All text that a policy or a client
//! wrote is escaped.
//!
//! A *binding* applies a policy to the resources that match a pattern, and each change of it is a
//! *revision*. The policy's answer to a request is an *outcome*, whose *verdict* is allow, adjust,
//! deny or shed (retry later). In *shadow mode*, verdicts are counted but have no effect. A
//! *back-test* runs a policy on recorded past requests.
//!
//! The API's `Present` has a binding's verdicts on the current holders and waiters. Its `Coverage`
//! says which period some counts cover, and why they may be incomplete.

use super::rules::RuleSet;
use crate::duration::human;
use crate::escape::escape;
use crate::table::Table;
use crate::when;
use leasehold_wire::api::{
    Backtested, Binding, BindingMode, BindingRevision, Coverage, DeniedRequest, Policy,
    PolicyAbout, PolicyOnNode, PolicyOutcome, PolicyState, PolicyUploaded, Present, RefusedRequest,
    Settings, VerdictCounts,
};
use serde_json::json;

/// What a policy does, and a table of its settings.
#[must_use]
pub fn about(about: &PolicyAbout) -> String {
    let table = Table::of(&about.settings)
        .column("SETTING", |one| &one.key)
        .column("TYPE", |one| &one.kind)
        .optional("DEFAULT", |one| match &one.default {
            _ if one.required => Some("required".to_owned()),
            default => default.as_ref().map(|value| json!(value).to_string()),
        })
        .column("MEANING", |one| &one.help)
        .table();
    let head = escape(&format!("{} {}: {}", about.name, about.version, about.summary));
    if table.is_empty() { head } else { format!("{head}\n\n{table}") }
}

/// One line, such as `adjust: TTL at most 30s`.
#[must_use]
pub fn outcome(outcome: &PolicyOutcome) -> String {
    // The retry delay is at most an hour, but a pause can be longer.
    let delay_ms = outcome.pause_ms.or(outcome.retry_after_ms.map(u64::from));
    let parts = [
        outcome.reason.clone(),
        outcome.ttl_ms.map(|ms| format!("TTL at most {}", human(ms))),
        outcome.wait_ms.map(|ms| format!("wait at most {}", human(ms))),
        outcome.priority.map(|priority| format!("priority {priority}")),
        delay_ms.map(|ms| format!("try again in {}", human(ms))),
    ];
    let parts = join(parts.into_iter().flatten(), "; ");
    let code = outcome.code.as_ref().map(|code| format!(" ({code})")).unwrap_or_default();
    let colon = if parts.is_empty() { "" } else { ": " };
    let verdict = if outcome.is_pause() { "pause".to_owned() } else { outcome.verdict.to_string() };
    escape(&format!("{verdict}{code}{colon}{parts}"))
}

pub(super) fn uploaded(pushed: &PolicyUploaded) -> String {
    let PolicyUploaded { name, version, bytes, tier, sha256, .. } = pushed;
    let how = if pushed.created { "is uploaded" } else { "was already uploaded" };
    escape(&format!("{name}@{version} {how}: {bytes} bytes, {tier} tier, sha256 {sha256}"))
}

pub(super) fn versions(policy: &Policy) -> String {
    join(policy.versions.iter().map(|one| one.version.to_string()), ", ")
}

/// The output of `policy list`. `bindings` must be in the order in which they run.
pub(super) fn overview(policies: &[Policy], bindings: &[Binding]) -> String {
    // `ready` marks a built-in policy that the cluster has not stored yet, because nobody has bound
    // it.
    let table = Table::of(policies)
        .column("POLICY", |one| &one.name)
        .column("VERSIONS", |one| if one.ready { "built-in".to_owned() } else { versions(one) })
        .optional("SUMMARY", |one| one.versions.last().map(|newest| &newest.about.summary))
        .table();
    let bound = revisions(bindings.iter().map(|one| (&one.name, &one.current)));
    let bound = bound.without("CHANGED").without("BY");
    let tables = match (policies, bindings) {
        ([], _) => "No policy is uploaded.".to_owned(),
        (_, []) => format!("{table}\n\nNo policy is bound."),
        _ => format!("{table}\n\nBindings run in this order:\n{bound}"),
    };
    join([tables].into_iter().chain(policies.iter().filter_map(update)), "\n\n")
}

/// A note if this binary has a newer edition of a built-in policy than the cluster uses.
fn update(policy: &Policy) -> Option<String> {
    leasehold_builtin_policies::update(policy).map(|advice| format!("Note: {advice}."))
}

/// The output of `policy show` for a policy: its settings, and a table of its versions.
pub(super) fn policy(policy: &Policy) -> String {
    let newest = policy.versions.last().map(|newest| about(&newest.about)).unwrap_or_default();
    if policy.ready {
        return format!(
            "{newest}\n\nThis is a built-in policy. You can bind it without an upload."
        );
    }
    let node = |on: &PolicyOnNode| match &on.detail {
        Some(detail) => format!("node {} {} ({detail})", on.node, on.state),
        None => format!("node {} {}", on.node, on.state),
    };
    let table = Table::of(&policy.versions)
        .column("VERSION", |one| format!("{}@{}", policy.name, one.version))
        .column("SHA256", |one| format!("{:.12}", one.sha256))
        .column("BYTES", |one| one.bytes)
        .column("TIER", |one| one.tier)
        .column("UPLOADED", |one| when::ago(one.uploaded_at))
        .column("BY", |one| &one.uploaded_by)
        .column("BINDINGS", |one| one.bindings.join(", "))
        .column("NODES", |one| join(one.nodes.iter().map(node), ", "))
        .table();
    join([newest, table.to_string()].into_iter().chain(update(policy)), "\n\n")
}

pub(super) fn binding(binding: &Binding) -> String {
    with_remark(binding, "")
}

pub(super) fn unchanged(binding: &Binding) -> String {
    with_remark(binding, " (no change)")
}

/// A line that describes the binding and ends with `remark`, followed by its CEL rules.
fn with_remark(binding: &Binding, remark: &str) -> String {
    let (name, now) = (&binding.name, &binding.current);
    let BindingRevision { revision, policy, version, .. } = now;
    let mode = match now.mode {
        BindingMode::Shadow => "runs in shadow mode",
        BindingMode::Enforce => "is enforced",
        BindingMode::Off => "is off",
    };
    let mut others = now.settings.clone();
    let rules = RuleSet::take(policy, &mut others);
    let with = if others.is_empty() { "" } else { " with " };
    let what = format!("{policy}@{version} {mode} on {}{with}{}", reach(now), settings(&others));
    let counting = if now.count_by.is_service() {
        String::new()
    } else {
        format!(", counting by {}", now.count_by)
    };
    let turn = if now.on_turn { "" } else { ", not at a waiter's turn" };
    let mut parts =
        vec![escape(&format!("{name}, revision {revision}: {what}{counting}{turn}{remark}"))];
    for part in rules.labelled() {
        let lines = part.lines().map(str::trim).filter(|line| !line.is_empty());
        parts.push(join(lines.map(escape), "\n          "));
    }
    parts.join("\n  ")
}

/// The resources that a revision applies to: its pattern and its exceptions.
fn reach(rule: &BindingRevision) -> String {
    let except = if rule.except.is_empty() { "" } else { " except " };
    format!("{}{except}{}", rule.pattern, rule.except.join(", "))
}

/// Describes a binding that has just been stored, what it matches, and whom it affects.
pub(super) fn changed(now: &Binding) -> String {
    let matches = now.matches.map(|of| {
        format!(
            "\nIt matches {}, {} and {}.",
            count(of.requests, "recorded request"),
            count(of.locks, "held lock"),
            count(of.waiters, "waiter")
        )
    });
    let head = binding(now) + &matches.unwrap_or_default();
    join([head].into_iter().chain(affected(now.present.as_ref())), "\n\n")
}

/// Like [`present`], but `None` if it is certain that no holder or waiter is affected.
pub(super) fn affected(found: Option<&Present>) -> Option<String> {
    found.filter(|it| !it.affected.is_empty() || !it.gaps.is_empty()).map(present)
}

fn count(number: u64, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

/// Lists the current holders and waiters whose requests the binding would not allow as they are.
pub(super) fn present(found: &Present) -> String {
    let mut lines = vec![format!(
        "Affected now: {} of {}, and {} of {}.",
        found.holders_affected,
        count(found.holders, "holder"),
        found.waiters_affected,
        count(found.waiters, "waiter")
    )];
    lines.extend(found.gaps.iter().map(|gap| format!("Incomplete: {}", escape(&gap.message))));
    if found.holders_affected > 0 {
        lines.push("A holder keeps its TTL, and also its lock unless the binding denies renewals (--on-renew).".into());
    }
    let table = Table::of(&found.affected)
        .column("LOCK", |one| &one.resource)
        .column("STATE", |one| if one.token.is_some() { "holds" } else { "waits" })
        .optional("TOKEN", |one| one.token)
        .column("CLIENT", |one| &one.client_id)
        .column("PRINCIPAL", |one| &one.principal)
        .column("TTL", |one| human(one.ttl_ms))
        .column("VERDICT", |one| said(one.outcome.as_ref(), one.failure.as_deref()))
        .table();
    if !table.is_empty() {
        lines.push(format!("\n{table}"));
    }
    let affected = found.holders_affected + found.waiters_affected;
    if let more @ 1.. = affected.saturating_sub(found.affected.len() as u64) {
        lines.push(format!("and {more} more"));
    }
    lines.join("\n")
}

/// The verdict counts of the current revision, and the requests that it has refused.
pub(super) fn activity(binding: &Binding) -> Option<String> {
    let did = binding.activity.as_ref()?;
    let is_shadow = binding.current.mode == BindingMode::Shadow;
    let counts = verdicts(&binding.current, did.verdicts);
    let head = if is_shadow { "It would have refused:" } else { "It refused:" };
    let covered = binding.coverage.as_ref();
    let rows = refused(head, &did.refused, more_refused(covered));
    Some(join([counts, coverage(covered)].into_iter().chain(rows), "\n"))
}

/// The verdict counts and refused requests of the latest earlier revision that has refused any.
fn earlier_activity(binding: &Binding) -> Option<String> {
    let (revision, did) = binding.last_refusing()?;
    let is_shadow = revision.mode == BindingMode::Shadow;
    let head = format!(
        "Revision {} {}:",
        revision.revision,
        if is_shadow { "would have refused" } else { "refused" }
    );
    let rows = refused(&head, &did.refused, did.more_refused)?;
    Some(format!("{}\n{rows}", verdicts(revision, did.verdicts)))
}

fn verdicts(revision: &BindingRevision, counts: VerdictCounts) -> String {
    let VerdictCounts { allow, adjust, deny, shed, failed } = counts;
    format!(
        "Revision {}{}: {allow} allow, {adjust} adjust, {deny} deny or pause, {shed} shed, \
         {failed} failed.",
        revision.revision,
        if revision.mode == BindingMode::Shadow { ", in shadow mode" } else { "" },
    )
}

fn more_refused(covered: Option<&Coverage>) -> u64 {
    covered.map_or(0, |covered| covered.more_refused)
}

/// Says since when the verdicts are counted, with a line for each reason why some may be missing.
fn coverage(covered: Option<&Coverage>) -> String {
    let Some(covered) = covered else { return String::new() };
    let word = if covered.gaps.is_empty() { "Complete" } else { "Counted" };
    let since = covered.since.map(|time| format!("{word} since {time} ({}).", when::ago(time)));
    let gaps = covered.gaps.iter().map(|gap| format!("Incomplete: {}", escape(&gap.message)));
    join(since.into_iter().chain(gaps), "\n")
}

/// A table of refused requests under the heading `head`, or `None` if there are none. `more` is the
/// number of further requests that the service has not listed.
fn refused(head: &str, all: &[RefusedRequest], more: u64) -> Option<String> {
    let more = match more {
        0 => String::new(),
        _ => format!(
            "\nand {}: this list has a limit, and a restart empties it",
            count(more, "more request")
        ),
    };
    let table = Table::of(all)
        .column("LAST", |one| when::ago(one.at))
        .column("TIMES", |one| one.count)
        .column("CLIENT", |one| &one.client_id)
        .column("PRINCIPAL", |one| &one.principal)
        .column("LOCK", |one| &one.resource)
        .column("REASON", |one| said(one.outcome.as_ref(), one.failure.as_deref()))
        .column("NOTES", |one| {
            one.outcome.as_ref().map(|said| said.notes.join("; ")).unwrap_or_default()
        })
        .table();
    (!all.is_empty()).then(|| format!("{head}\n\n{table}{more}"))
}

/// The policy's outcome, or why it failed to give one.
fn said(answer: Option<&PolicyOutcome>, failure: Option<&str>) -> String {
    answer.map_or_else(|| format!("failed: {}", failure.unwrap_or_default()), outcome)
}

/// The output of `policy show` for a binding: its revisions, verdicts and recent denials.
pub(super) fn history(one: &Binding) -> String {
    let all = [&one.current].into_iter().chain(&one.earlier).map(|revision| (&one.name, revision));
    let head = format!("{}\n\n{}", binding(one), revisions(all).without("BINDING"));
    let parts = [Some(head), activity(one), earlier_activity(one), denials(one)];
    join(parts.into_iter().flatten(), "\n\n")
}

/// A table of the recent denials with the policy's input. If the binding has denied requests that
/// the node has not kept, a sentence that says so.
fn denials(binding: &Binding) -> Option<String> {
    if binding.denials.is_empty() {
        let said = binding.activity.as_ref()?.verdicts;
        let gone = "The denied requests are gone: a node keeps them only in memory, and only with \
                    --policy-recording-max above 0.";
        return (said.deny > 0).then(|| gone.to_owned());
    }
    let pairs = |one: &DeniedRequest| {
        join(one.request.metadata.0.iter().map(|(key, value)| format!("{key}={value}")), " ")
    };
    let table = Table::of(&binding.denials)
        .column("ID", |one| &one.id)
        .column("WHEN", |one| when::ago(one.at))
        .column("AT", |one| &one.occasion)
        .column("LOCK", |one| &one.request.resource)
        .column("CLIENT", |one| &one.request.client_id)
        .column("TTL", |one| human(one.request.ttl_ms))
        .column("METADATA", pairs)
        .column("FACTS", facts)
        .optional("CODE", |one| {
            one.outcome.as_ref().map_or(Some("failed"), |it| it.code.as_deref())
        })
        .table();
    let name = &binding.name;
    Some(format!(
        "Recent denials. `leasehold policy case {name} ID` prints all that the policy saw, as a test:\n\n{table}"
    ))
}

/// Summarises what the policy knew beyond the request, such as how the previous grant ended.
fn facts(DeniedRequest { facts, at, .. }: &DeniedRequest) -> String {
    let ago = |ms| human(at.0.saturating_sub(ms));
    let parts = [
        facts.previous.map(|it| format!("previous {} {} before", json!(it.how), ago(it.ended_ms))),
        (facts.waited_ms > 0).then(|| format!("waited {}", human(facts.waited_ms))),
        (facts.held_ms > 0).then(|| format!("held {}", human(facts.held_ms))),
        facts.permits.map(|permits| format!("{permits} permits")),
        (!facts.holding.is_empty()).then(|| format!("holding {}", facts.holding.join(", "))),
    ];
    join(parts.into_iter().flatten(), "; ")
}

/// The description of the binding's quarantine on the leader, if it has one now.
pub(super) fn quarantine(binding: &Binding) -> Option<String> {
    let activity = binding.activity.as_ref().filter(|it| it.state == PolicyState::Quarantined)?;
    activity.detail.as_deref().map(escape)
}

fn revisions<'a>(rows: impl Iterator<Item = (&'a String, &'a BindingRevision)>) -> Table {
    Table::of(rows)
        .column("BINDING", |(name, _)| name)
        .column("REVISION", |(_, one)| one.revision)
        .column("PATTERN", |(_, one)| reach(one))
        .column("POLICY", |(_, one)| format!("{}@{}", one.policy, one.version))
        .column("MODE", |(_, one)| one.mode)
        .optional("RANK", |(_, one)| one.rank)
        .column("ROLE", |(_, one)| one.role)
        .column("ORDER", |(_, one)| one.order)
        .column("ON FAILURE", |(_, one)| one.on_failure)
        .column("RENEWALS", |(_, one)| if one.on_renew { "evaluated" } else { "" })
        .column("CHANGED", |(_, one)| when::ago(one.changed_at))
        .column("BY", |(_, one)| &one.changed_by)
        .column("SETTINGS", |(_, one)| rules_and_settings(one))
        .table()
}

fn rules_and_settings(revision: &BindingRevision) -> String {
    let mut others = revision.settings.clone();
    let mut parts = RuleSet::take(&revision.policy, &mut others).labelled();
    if !others.is_empty() {
        parts.push(settings(&others));
    }
    parts.join("; ")
}

pub(super) fn settings(settings: &Settings) -> String {
    join(settings.iter().map(|(key, value)| format!("{key}={}", json!(value))), " ")
}

/// The output of `policy backtest`: the verdicts before and after, and the requests that differ.
pub(super) fn backtested(tested: &Backtested) -> String {
    let Backtested { recorded, evaluated, changed, .. } = *tested;
    let covered = tested.coverage.as_ref();
    if recorded == 0 {
        return format!("No recorded request matches.\n{}", coverage(covered));
    }
    let text = format!(
        "{changed} of {evaluated} recorded requests would get another verdict.\n{}",
        coverage(covered)
    );
    let counts = Table::of([("before", tested.before), ("after", tested.after)])
        .column("", |(name, _)| name)
        .column("ALLOW", |(_, of)| of.allow)
        .column("ADJUST", |(_, of)| of.adjust)
        .column("DENY OR PAUSE", |(_, of)| of.deny)
        .column("SHED", |(_, of)| of.shed)
        .column("FAILED", |(_, of)| of.failed)
        .table();
    let changes = Table::of(&tested.changes)
        .column("WHEN", |one| when::ago(one.at))
        .column("LOCK", |one| &one.resource)
        .column("CLIENT", |one| &one.client_id)
        .column("BEFORE", |one| one.before.as_ref().map_or("failed".to_owned(), outcome))
        .column("AFTER", |one| said(one.after.as_ref(), one.failure.as_deref()))
        .table();
    let changes = (!changes.is_empty()).then(|| changes.to_string());
    join(
        [text, counts.to_string()].into_iter().chain(changes).chain(refused(
            "It would refuse:",
            &tested.refused,
            more_refused(covered),
        )),
        "\n\n",
    )
}

/// A back-test as `policy apply` shows it: the recorded requests that a changed binding would
/// refuse, whatever verdict they got at the time.
pub(super) fn preview(tested: &Backtested, is_shadow: bool) -> String {
    let VerdictCounts { deny, shed, failed, .. } = tested.after;
    let denials = match tested.after.pauses(&tested.refused) {
        None => format!("deny or pause {deny}"),
        Some(0) => format!("deny {deny}"),
        Some(paused) => format!("deny {}, pause {paused}", deny - paused),
    };
    let head = match tested.recorded {
        0 => "No recorded request matches.".to_owned(),
        _ => format!(
            "Of {}, it would {denials}, shed {shed} and fail on {failed}{}.",
            count(tested.evaluated, "recorded request"),
            if is_shadow { ", if it were enforced" } else { "" }
        ),
    };
    let covered = tested.coverage.as_ref();
    let caveats = caveats(tested).into_iter().map(|caveat| format!("Note: {caveat}."));
    let rows = refused("It would refuse:", &tested.refused, more_refused(covered));
    join([head, coverage(covered)].into_iter().chain(caveats).chain(rows), "\n")
}

/// Why the live verdicts may differ from those of a back-test.
pub(super) fn caveats(tested: &Backtested) -> Vec<String> {
    let all = [
        (tested.redacted, "had fields removed by --policy-redact, so their"),
        (tested.counted_otherwise, "were counted under another --count-by, so a quota policy's"),
    ];
    let caveat = |(number, why): (u64, &str)| {
        format!(
            "{number} of the recorded requests {why} live verdicts may differ from this back-test"
        )
    };
    all.into_iter().filter(|(number, _)| *number > 0).map(caveat).collect()
}

fn join(parts: impl Iterator<Item = String>, between: &str) -> String {
    parts.collect::<Vec<_>>().join(between)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_back_test_calls_no_pause_a_denial() {
        let row = |count: u64, outcome: serde_json::Value| -> RefusedRequest {
            let row = json!({
                "at": "2026-05-04T02:46:00.000Z", "count": count, "resource": "pay/1",
                "client_id": "shop", "outcome": outcome,
            });
            serde_json::from_value(row).expect("a refused request")
        };
        let pause =
            json!({"verdict": "deny", "code": "leasehold:not_yet", "retry_after_ms": 5_000});
        let mut tested = Backtested::default();
        (tested.recorded, tested.evaluated) = (9, 9);
        tested.refused = vec![row(2, pause), row(1, json!({"verdict": "deny", "code": "rule_1"}))];
        for (deny, words) in [(3, "would deny 1, pause 2, shed 0"), (9, "would deny or pause 9,")] {
            tested.after.deny = deny;
            let said = preview(&tested, false);
            assert!(said.contains(words), "{said}");
        }
        let said = backtested(&tested);
        for part in ["DENY OR PAUSE", "pause (leasehold:not_yet)", "deny (rule_1)"] {
            assert!(said.contains(part), "{said}");
        }
    }

    #[test]
    fn a_pause_is_shown_with_its_whole_length() {
        for (pause_ms, delay) in [(Some(72_000_000), "in 20h"), (None, "in 1h")] {
            let retry_after_ms = Some(3_600_000);
            let said = PolicyOutcome { retry_after_ms, pause_ms, ..PolicyOutcome::default() };
            assert!(outcome(&said).ends_with(delay), "{said:?}");
        }
    }
}
