//! Policies, bindings and outcomes as text for people. All that a policy wrote is escaped.

use crate::duration::human;
use crate::output::escape;
use crate::table::Table;
use crate::when;
use leasehold_wire::{
    Backtested, Binding, BindingMode, BindingRevision, Policy, PolicyAbout, PolicyOutcome,
    PolicyUploaded, Settings,
};
use serde_json::json;

/// What a policy does, and a table of its settings.
#[must_use]
pub fn about(about: &PolicyAbout) -> String {
    let mut table = Table::new(&["SETTING", "TYPE", "DEFAULT", "MEANING"]);
    for one in &about.settings {
        let default = one.default.as_ref().map(|value| json!(value).to_string());
        let default =
            if one.required { "required".to_owned() } else { default.unwrap_or_default() };
        table.row([one.key.clone(), one.kind.clone(), default, one.help.clone()]);
    }
    let head = escape(&format!("{} {}: {}", about.name, about.version, about.summary));
    if table.is_empty() { head } else { format!("{head}\n\n{table}") }
}

/// One line, such as `adjust: TTL at most 30s`.
#[must_use]
pub fn outcome(outcome: &PolicyOutcome) -> String {
    let parts = [
        outcome.reason.clone(),
        outcome.ttl_ms.map(|ms| format!("TTL at most {}", human(ms))),
        outcome.wait_ms.map(|ms| format!("wait at most {}", human(ms))),
        outcome.priority.map(|priority| format!("priority {priority}")),
        outcome.retry_after_ms.map(|ms| format!("try again in {}", human(ms.into()))),
    ];
    let parts = join(parts.into_iter().flatten(), "; ");
    let code = outcome.code.as_ref().map(|code| format!(" ({code})")).unwrap_or_default();
    let colon = if parts.is_empty() { "" } else { ": " };
    escape(&format!("{}{code}{colon}{parts}", outcome.verdict))
}

pub(super) fn uploaded(pushed: &PolicyUploaded) -> String {
    let PolicyUploaded { name, version, bytes, tier, sha256, .. } = pushed;
    let how = if pushed.created { "is uploaded" } else { "was there already" };
    escape(&format!("{name}@{version} {how}: {bytes} bytes, {tier} tier, sha256 {sha256}"))
}

pub(super) fn versions(policy: &Policy) -> String {
    join(policy.versions.iter().map(|one| one.version.to_string()), ", ")
}

pub(super) fn overview(policies: &[Policy], bindings: &[Binding]) -> String {
    let mut table = Table::new(&["POLICY", "VERSIONS", "SUMMARY"]);
    for one in policies {
        let summary = one.versions.last().map(|newest| newest.about.summary.clone());
        table.row([one.name.clone(), versions(one), summary.unwrap_or_default()]);
    }
    let bound = revisions(bindings.iter().map(|one| (&one.name, &one.current)));
    match (policies, bindings) {
        ([], _) => "No policy is uploaded.".to_owned(),
        (_, []) => format!("{table}\n\nNo policy is bound."),
        _ => format!("{table}\n\n{}", bound.without("CHANGED").without("BY")),
    }
}

pub(super) fn policy(policy: &Policy) -> String {
    let head = ["VERSION", "SHA256", "BYTES", "TIER", "UPLOADED", "BY", "BINDINGS", "NODES"];
    let mut table = Table::new(&head);
    for one in &policy.versions {
        let nodes = one.nodes.iter().map(|on| match &on.detail {
            Some(detail) => format!("{} {} ({detail})", on.node, on.state),
            None => format!("{} {}", on.node, on.state),
        });
        table.row([
            format!("{}@{}", policy.name, one.version),
            one.sha256.chars().take(12).collect(),
            one.bytes.to_string(),
            one.tier.to_string(),
            when::ago(one.uploaded_at),
            one.uploaded_by.clone(),
            one.bindings.join(", "),
            join(nodes.map(|state| format!("node {state}")), ", "),
        ]);
    }
    let newest = policy.versions.last().map(|newest| about(&newest.about));
    format!("{}\n\n{table}", newest.unwrap_or_default())
}

pub(super) fn binding(binding: &Binding) -> String {
    let (name, now) = (&binding.name, &binding.current);
    let BindingRevision { revision, policy, version, pattern, .. } = now;
    let mode = match now.mode {
        BindingMode::Shadow => "runs in shadow mode",
        BindingMode::Enforce => "is enforced",
        BindingMode::Off => "is off",
    };
    let with = if now.settings.is_empty() { "" } else { " with " };
    let what = format!("{policy}@{version} {mode} on {pattern}{with}{}", settings(&now.settings));
    escape(&format!("{name}, revision {revision}: {what}"))
}

pub(super) fn history(one: &Binding) -> String {
    let all = [&one.current].into_iter().chain(&one.earlier).map(|revision| (&one.name, revision));
    format!("{}\n\n{}", binding(one), revisions(all).without("BINDING"))
}

/// A line for each node that reports a quarantine of this binding.
pub(super) fn quarantines(policy: &Policy, binding: &str) -> Vec<String> {
    let named = format!("binding `{binding}`");
    let nodes = policy.versions.iter().flat_map(|one| &one.nodes);
    let lines = nodes.filter_map(|on| {
        let detail = on.detail.as_deref().filter(|detail| detail.contains(&named))?;
        Some(escape(&format!("node {}: {detail}", on.node)))
    });
    lines.collect()
}

fn revisions<'a>(rows: impl Iterator<Item = (&'a String, &'a BindingRevision)>) -> Table {
    let mut table = Table::new(&[
        "BINDING", "REVISION", "PATTERN", "POLICY", "MODE", "ROLE", "ORDER", "FAILS", "RENEWALS",
        "CHANGED", "BY", "SETTINGS",
    ]);
    for (name, one) in rows {
        table.row([
            name.clone(),
            one.revision.to_string(),
            one.pattern.clone(),
            format!("{}@{}", one.policy, one.version),
            one.mode.to_string(),
            one.role.to_string(),
            one.order.to_string(),
            one.on_failure.to_string(),
            if one.on_renew { "judged" } else { "" }.to_owned(),
            when::ago(one.changed_at),
            one.changed_by.clone(),
            settings(&one.settings),
        ]);
    }
    table
}

pub(super) fn settings(settings: &Settings) -> String {
    join(settings.iter().map(|(key, value)| format!("{key}={}", json!(value))), " ")
}

pub(super) fn backtested(tested: &Backtested) -> String {
    let Backtested { recorded, evaluated, changed, .. } = tested;
    if *recorded == 0 {
        return "No recorded request matches. The leader records from the first upload on.".into();
    }
    let mut text = format!("{changed} of {evaluated} recorded requests would get another verdict.");
    if evaluated < recorded {
        text += &format!(" The time ran out before the other {}.", recorded - evaluated);
    }
    let mut counts = Table::new(&["", "ALLOW", "ADJUST", "DENY", "SHED", "FAILED"]);
    for (name, of) in [("before", tested.before), ("after", tested.after)] {
        let [allow, adjust, deny, shed, failed] =
            [of.allow, of.adjust, of.deny, of.shed, of.failed].map(|count| count.to_string());
        counts.row([name.to_owned(), allow, adjust, deny, shed, failed]);
    }
    let mut changes = Table::new(&["WHEN", "LOCK", "CLIENT", "BEFORE", "AFTER"]);
    for one in &tested.changes {
        let before = one.before.as_ref().map_or("failed".to_owned(), outcome);
        let failed = || format!("failed: {}", one.failure.as_deref().unwrap_or_default());
        let after = one.after.as_ref().map_or_else(failed, outcome);
        changes.row([
            when::ago(one.at),
            one.resource.clone(),
            one.client_id.clone(),
            before,
            after,
        ]);
    }
    let changes = (!changes.is_empty()).then(|| changes.to_string());
    join([text, counts.to_string()].into_iter().chain(changes), "\n\n")
}

fn join(parts: impl Iterator<Item = String>, between: &str) -> String {
    parts.collect::<Vec<_>>().join(between)
}
