//! The pages that show policies and bindings, and the reads that they share with the forms in the
//! submodules.
//!
//! A *policy* is a WebAssembly program that the leader runs on a request, and its answer is a
//! *verdict*. A *binding* applies a version of a policy, with settings, to the locks that match a
//! pattern. Each change of a binding is a new *revision*, which the code also calls a `rule`. In
//! *shadow* mode, a binding's verdicts are counted but have no effect. The API calls a built-in
//! policy *ready* until its first binding stores it.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

mod case;
mod changes;
mod diff;
mod editor;
mod fields;
mod history;
mod input;
mod mistakes;
mod rules;
mod subject;
mod testing;
mod versions;

pub(super) use changes::{bind, mode, rollback, unbind};
pub(super) use editor::editor;
pub(super) use testing::{backtest, test};
pub(super) use versions::{delete, upload, upload_page};

use super::period::Period;
use super::prelude::*;
use history::History;

/// The most bindings that the service stores. It stores fewer policies, so this limit serves for
/// both lists.
const CATALOG_MAX: usize = 1_024;

#[derive(Template)]
#[template(path = "policies/list.html")]
struct Catalog<'a> {
    cx: &'a Context<'a>,
    bindings: Block<List<api::Binding>>,
    policies: Block<Vec<api::Policy>>,
    /// The built-in policies on offer.
    ready: Vec<api::Policy>,
    period: Period,
    /// The verdicts of the period.
    history: Block<History>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let (bindings, policies, ready, history) = join!(
        cx.get("/v1/bindings").list(),
        all_policies(cx),
        builtin_policies(cx),
        History::read(cx, "")
    );
    let (period, history) = history?;
    // The stored policies still show if only this call fails.
    let ready = ready.unwrap_or_default();
    cx.page(Catalog { cx, bindings, policies, ready, period, history })
}

#[derive(Template)]
#[template(path = "policies/policy.html")]
struct PolicyPage<'a> {
    cx: &'a Context<'a>,
    policy: api::Policy,
    bindings: Block<Vec<api::Binding>>,
    history: Block<History>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("name")?;
    let (policy, mut bindings, history) =
        join!(cx.get(policy_path(name)).send(), all_bindings(cx), History::read(cx, ""));
    let (_, history) = history?;
    if let Ok(bindings) = &mut bindings {
        bindings.retain(|binding| binding.current.policy == name);
    }
    cx.page(PolicyPage { cx, policy: policy?, bindings, history })
}

#[derive(Template)]
#[template(path = "policies/binding.html")]
struct BindingPage<'a> {
    cx: &'a Context<'a>,
    binding: api::Binding,
    /// The binding's CEL rules, if it binds the policy `cel`.
    rules: Option<rules::Rules>,
    /// The settings that the binding does not set, so that the policy's defaults apply.
    defaults: Vec<api::SettingHelp>,
    /// Instructions for moving to a newer version of a built-in policy, if this release has one.
    update: Option<String>,
    /// The policy's newest version, unless the binding has it.
    newer: Option<u64>,
    policies: Block<Vec<api::Policy>>,
    period: Period,
    history: Block<History>,
}

impl BindingPage<'_> {
    /// Whether the visitor may use this form, which changes the binding.
    fn offers(&self, form: &str) -> bool {
        self.cx.may_open(form) && !self.binding.read_only
    }
}

pub(super) async fn binding(cx: &Context<'_>) -> Reply {
    let name = cx.required("name")?;
    let (binding, history) = join!(cx.get(binding_path(name)).send(), History::read(cx, name));
    let binding: api::Binding = binding?;
    let (period, history) = history?;
    let rule = &binding.current;
    let (version, policies) =
        join!(subject::find_version(cx, &rule.policy, Some(rule.version)), all_policies(cx));
    let policy = version.as_ref().ok().map(|(policy, _)| policy);
    let newest = policy.and_then(|policy| policy.versions.last()).map(|newest| newest.version);
    let newer = newest.filter(|newest| *newest != rule.version);
    let update =
        policy.and_then(|policy| leasehold_builtin_policies::update_of(policy, rule.version));
    let mut defaults = version.map(|(_, version)| version.about.settings).unwrap_or_default();
    defaults.retain(|setting| !rule.settings.contains_key(&setting.key));
    let rules = rules::Rules::of(rule);
    cx.page(BindingPage { cx, binding, rules, defaults, update, newer, policies, period, history })
}

/// Whether the version of the policy that a revision used has been deleted. It is false if the
/// stored policies could not be read.
fn is_deleted(stored: &Block<Vec<api::Policy>>, rule: &api::BindingRevision) -> bool {
    let own = stored.iter().flatten().filter(|policy| policy.name == rule.policy);
    stored.is_ok() && own.flat_map(|policy| &policy.versions).all(|it| it.version != rule.version)
}

/// Whether the binding has denied every request, which suggests a wrong rule. Pauses count as
/// denials too, although they are intended. So at least one of the recorded refusals must be
/// something other than a pause.
fn denies_all(did: &api::BindingActivity) -> bool {
    let mut outcomes = did.refused.iter().filter_map(|row| row.outcome.as_ref());
    did.verdicts.deny > 0
        && did.verdicts.deny == did.verdicts.total()
        && !outcomes.all(api::PolicyOutcome::is_pause)
}

/// What a policy would do to the requests that `counts.deny` counts, as in `deny 2, pause 1`.
fn deny_and_pause(counts: &api::VerdictCounts, refused: &[api::RefusedRequest]) -> String {
    match counts.pauses(refused) {
        None => format!("deny or pause {}", format::number(counts.deny)),
        Some(0) => format!("deny {}", format::number(counts.deny)),
        Some(paused) => format!(
            "deny {}, pause {}",
            format::number(counts.deny - paused),
            format::number(paused)
        ),
    }
}

fn verdicts(counts: &api::VerdictCounts) -> [(&'static str, u64); 5] {
    let api::VerdictCounts { allow, adjust, deny, shed, failed } = *counts;
    [
        ("Allowed", allow),
        ("Adjusted", adjust),
        ("Denied or paused", deny),
        ("Shed", shed),
        ("Failed", failed),
    ]
}

/// The input that the policy saw when it denied a request, as formatted JSON.
fn seen(api::DeniedRequest { request, facts, load, .. }: &api::DeniedRequest) -> String {
    format!("{:#}", json!({"request": request, "facts": facts, "load": load}))
}

fn refused_label(rule: &api::BindingRevision) -> &'static str {
    if rule.mode == api::BindingMode::Shadow { "Whom it would refuse" } else { "Whom it refused" }
}

fn earlier_label(rule: &api::BindingRevision) -> String {
    let did = if rule.mode == api::BindingMode::Shadow { "would have refused" } else { "refused" };
    format!("Whom revision {} {did}", rule.revision)
}

/// A link to the form that creates a binding of this policy. The policy `cel` has an editor of its
/// own.
fn bind_link(policy: &str) -> Link {
    link(if policy == rules::POLICY { "rules" } else { "bind" }).with("policy", policy)
}

fn policy_path(name: &str) -> String {
    format!("/v1/policies/{}", segment(name))
}

fn binding_path(name: &str) -> String {
    format!("/v1/bindings/{}", segment(name))
}

async fn all_policies(cx: &Context<'_>) -> Block<Vec<api::Policy>> {
    cx.get("/v1/policies").all(CATALOG_MAX).await
}

async fn builtin_policies(cx: &Context<'_>) -> Block<Vec<api::Policy>> {
    cx.get("/v1/ready-policies").all(CATALOG_MAX).await
}

/// Warnings about those patterns of a binding that probably do not match what their author meant.
fn doubts(rule: &api::BindingRevision) -> impl Iterator<Item = String> {
    let patterns = [&rule.pattern].into_iter().chain(&rule.except);
    let of_settings = api::pattern::doubt_of_settings(&rule.policy, &rule.settings);
    patterns.filter_map(|it| api::pattern::doubt(it)).chain(of_settings)
}

/// The bindings whose pattern matches this lock, and whose exceptions do not.
pub(super) async fn covering(cx: &Context<'_>, resource: &str) -> Block<Vec<api::Binding>> {
    let covers =
        |text: &String| api::pattern::Pattern::parse(text).is_ok_and(|it| it.matches(resource));
    let mut all = all_bindings(cx).await?;
    all.retain(|it| covers(&it.current.pattern) && !it.current.except.iter().any(covers));
    Ok(all)
}

/// The bindings whose patterns can match a resource of a domain.
pub(super) async fn reaching(cx: &Context<'_>, domain: &str) -> Block<Vec<api::Binding>> {
    let reaches = |binding: &api::Binding| {
        let Ok(pattern) = api::pattern::Pattern::parse(&binding.current.pattern) else {
            return false;
        };
        // A name without a slash is in the default domain.
        let is_bare = !binding.current.pattern.contains('/');
        match pattern.first_segment() {
            Some(first) if !is_bare => first == domain,
            Some(_) => domain == "default",
            None => api::pattern::Pattern::parse(&format!("{domain}/**"))
                .map_or(true, |all| all.overlaps(&pattern) || (is_bare && domain == "default")),
        }
    };
    let mut all = all_bindings(cx).await?;
    all.retain(reaches);
    Ok(all)
}

async fn all_bindings(cx: &Context<'_>) -> Block<Vec<api::Binding>> {
    cx.get("/v1/bindings").all(CATALOG_MAX).await
}
