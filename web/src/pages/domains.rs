//! The list of domains, and the forms that change and reset the settings of one. A *domain* is the
//! part of a lock's name before the first slash.
//!
//! Two admins may edit the same domain at once. So the form remembers in hidden fields which
//! version and values it showed, and the change is sent on the condition that the version is still
//! current. If it is not, nothing is saved. The form comes back with the other admin's values in
//! the fields that this visitor has not edited, so that the next Save keeps both changes.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::period::{HOUR_MS, Period};
use super::prelude::*;
use crate::call::Call;
use serde::de::IgnoredAny;
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[derive(Template)]
#[template(path = "domains/list.html")]
struct Domains<'a> {
    cx: &'a Context<'a>,
    settings: Block<List<api::Domain<'a>>>,
    period: Period,
    active: Block<Active>,
}

/// The domains that had requests in the period, or are throttled or slow now.
struct Active {
    /// The domains with `is_throttled` or `is_slow` come first, and then the busiest.
    /// Sorted by name, both could be buried among many generated domain names.
    rows: Vec<(String, Row)>,
    window: api::Window,
    /// Whether the leader has told which domains are throttled or slow.
    has_states: bool,
}

#[derive(Default)]
struct Row {
    acquires: u64,
    wait_p99_us: Option<u64>,
    hold_p50_us: Option<u64>,
    /// The requests that were shed (refused because of load) or denied by a policy. Those that a
    /// policy only told to come back later (`not_yet`) are not counted, because that policy works
    /// as intended.
    refused: u64,
    /// Whether admission control is throttling the domain now.
    is_throttled: bool,
    /// Whether the domain's holders are slow now, with or without a hold target.
    is_slow: bool,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let period = Period::read(cx, HOUR_MS)?;
    let (settings, active) = join!(cx.get("/v1/domains").list(), active(cx, period));
    cx.page(Domains { cx, settings, period, active })
}

async fn active(cx: &Context<'_>, period: Period) -> Block<Active> {
    // A visitor whose credential has a *scope*, which limits it to some locks, must name a domain
    // in that scope. Whichever one it names, the rows of the response cover all domains in the
    // scope.
    let own = cx.own_domains().next().unwrap_or_default();
    let get = |path| period.get(cx, path).query("domain", own);
    let (figures, refusals, states) = join!(
        get("/v1/performance").send::<api::Performance>(),
        get("/v1/refusals").query("limit", 1).send::<api::Refusals>(),
        cx.get("/v1/domain-states").send::<api::DomainStates>(),
    );
    let figures = figures?;
    let mut rows: BTreeMap<String, Row> = BTreeMap::new();
    for timing in figures.domains {
        let Some(name) = timing.domain else { continue };
        let row = rows.entry(name).or_default();
        row.acquires = timing.acquire.count;
        row.wait_p99_us = timing.wait.p99_us;
        row.hold_p50_us = timing.hold.p50_us;
    }
    for counted in refusals?.domains {
        let Some(name) = counted.domain else { continue };
        let row = rows.entry(name).or_default();
        let is_refusal = matches!(counted.kind, api::RefusalKind::Shed | api::RefusalKind::Policy);
        if is_refusal && counted.reason != api::Problem::NOT_YET {
            row.refused += counted.count;
        }
    }
    let has_states = states.is_ok();
    for state in states.into_iter().flat_map(|states| states.items) {
        let row = rows.entry(state.domain).or_default();
        (row.is_throttled, row.is_slow) = (state.throttled, state.slow);
    }
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by_key(|(_, row)| {
        let is_held_back = row.is_throttled || row.is_slow;
        Reverse((is_held_back, row.acquires.saturating_add(row.refused)))
    });
    Ok(Active { rows, window: figures.window, has_states })
}

/// The fields of the form. For each, a hidden field `was_NAME` holds the stored value that the form
/// was based on.
const FIELDS: [&str; 5] = ["hold_target_ms", "share", "latency", "waits", "queue_max"];

#[derive(Template)]
#[template(path = "domains/change.html")]
struct Change<'a> {
    cx: &'a Context<'a>,
    domain: &'a str,
    /// The settings that are stored now, or `None` if the domain has none.
    now: Block<Option<api::Domain<'a>>>,
    /// Whether the form resets the domain to the defaults, instead of editing its settings.
    resets: bool,
}

impl Change<'_> {
    fn settings(&self) -> Option<&api::Domain<'_>> {
        self.now.as_ref().ok()?.as_ref()
    }

    fn verb(&self) -> &'static str {
        if self.resets { "Reset" } else { "Save" }
    }

    /// Whether the form gets its submit button. A domain without settings cannot be reset. If the
    /// settings cannot be read, only a form that was already sent keeps its button, so that the
    /// visitor can try again.
    fn is_ready(&self) -> bool {
        self.now.as_ref().map_or(self.cx.is_post(), |now| now.is_some() || !self.resets)
    }

    /// The value for a hidden `was_` field: the stored value that saving would replace. After a
    /// conflict that is the other admin's value, which the form then shows. If the settings cannot
    /// be read, the hidden field keeps the value that was posted.
    fn base(&self, field: &str) -> String {
        match &self.now {
            Ok(now) => value_in(now.as_ref(), field),
            Err(_) => was(self.cx, field).to_owned(),
        }
    }

    /// The value to show in a field: what the visitor typed if the field was edited, and otherwise
    /// the stored value. If an unedited field kept its old value, the next Save would undo somebody
    /// else's change.
    fn shown(&self, field: &str) -> String {
        let is_edited = !self.cx.is_post() || self.cx.value(field) != was(self.cx, field);
        if is_edited { self.cx.value_or(field, self.base(field)) } else { self.base(field) }
    }
}

/// A stored setting, written as the value of its form field.
fn value_in(settings: Option<&api::Domain<'_>>, field: &str) -> String {
    let Some(now) = settings else { return String::new() };
    let number = |number: Option<u64>| number.map(|it| it.to_string()).unwrap_or_default();
    match field {
        "version" => now.version.to_string(),
        "queue_max" => number(now.queue_max),
        "share" => number(now.share),
        "hold_target_ms" => number(now.hold_target_ms),
        "latency" if now.strict_latency => "strict".to_owned(),
        "waits" if now.long_waits => "long".to_owned(),
        _ => String::new(),
    }
}

fn was<'a>(cx: &'a Context<'_>, field: &str) -> &'a str {
    cx.value(&format!("was_{field}"))
}

/// The page from which the form was opened.
fn origin(cx: &Context<'_>) -> Link {
    if cx.has_any(&["next"]) { super::next_page(cx) } else { link("domains") }
}

pub(super) async fn set(cx: &Context<'_>) -> Reply {
    let save = async {
        let is = |key, word| match cx.value(key) {
            "" => Ok(false),
            other if other == word => Ok(true),
            other => Err(Failure::invalid(
                key,
                format!("`{other:.64}` is not a valid value for the field `{key}`."),
            )),
        };
        let (strict_latency, long_waits) = (is("latency", "strict")?, is("waits", "long")?);
        let (queue_max, share) = (cx.number("queue_max")?, cx.number("share")?);
        // The API keeps the hold target if the request omits it, so emptying the field must send 0.
        let emptied = (!was(cx, "hold_target_ms").is_empty()).then_some(0);
        let hold_target_ms = cx.number("hold_target_ms")?.or(emptied);
        let mut body = json!({"queue_max": queue_max, "share": share, "strict_latency": strict_latency, "long_waits": long_waits.then_some(true)});
        if let Some(ms) = hold_target_ms {
            body["hold_target_ms"] = ms.into();
        }
        change(cx, cx.put("/v1/domains").json(body), false).await
    };
    match cx.run_if_posted(save).await {
        Some(_) => cx.done(origin(cx), Notice::DomainSet),
        None => form(cx, false).await,
    }
}

pub(super) async fn reset(cx: &Context<'_>) -> Reply {
    match cx.run_if_posted(change(cx, cx.delete("/v1/domains"), true)).await {
        Some(_) => cx.done(origin(cx), Notice::DomainReset),
        None => form(cx, true).await,
    }
}

/// Sends a change on the condition that the settings still have the version that the form showed,
/// or that there are still none. On a conflict, the failure names the fields that have changed
/// meanwhile.
async fn change(cx: &Context<'_>, call: Call<'_>, resets: bool) -> Block<()> {
    let domain = cx.required("domain")?;
    let call = match cx.number("was_version")? {
        Some(seen) => call.header("if-match", format!("\"{seen}\"")),
        None => call.header("if-none-match", "*"),
    };
    let call = call.query("domain", domain).query("reason", cx.required("reason")?);
    let refusal = match call.send::<IgnoredAny>().await {
        Err(refusal @ Failure { status: 404 | 412, .. }) => refusal,
        other => return other.map(drop),
    };
    let now = settings(cx, domain).await?;
    let present = |field: &str| value_in(now.as_ref(), field);
    let is_as_typed = FIELDS.iter().all(|it| present(it) == cx.value(it).replace(',', ""));
    // A form that is sent twice conflicts with its own first change. The settings are then as the
    // visitor wants them, so that is a success.
    if now.is_none() == resets && is_as_typed {
        return Ok(());
    }
    let changed = FIELDS.iter().filter(|it| !resets && present(it) != was(cx, it));
    let changed = Vec::from_iter(changed.map(|it| format!("`{it}`"))).join(", ");
    let detail = match changed.as_str() {
        "" => "Somebody else has saved these settings. Check them, and send the form again.".into(),
        _ => format!(
            "Somebody else has changed {changed}, so nothing was saved. Save again to change only \
             the fields that you edited."
        ),
    };
    Err(Failure {
        title: "Changed meanwhile",
        detail,
        field: Some("was_version".into()),
        ..refusal
    })
}

/// Reads the settings of a domain, which are `None` if it has only the defaults.
pub(super) async fn settings(
    cx: &Context<'_>,
    domain: &str,
) -> Block<Option<api::Domain<'static>>> {
    match cx.get("/v1/domains").query("domain", domain).send().await {
        Err(Failure { status: 404, .. }) => Ok(None),
        read => read.map(Some),
    }
}

async fn form(cx: &Context<'_>, resets: bool) -> Reply {
    let domain = cx.required("domain")?;
    match settings(cx, domain).await {
        Err(failure) if failure.status == 400 => Err(failure),
        now => cx.page(Change { cx, domain, now, resets }),
    }
}
