//! The domains with what they ask of the gate, and their settings.

use super::prelude::*;
use crate::call::Call;
use serde::de::IgnoredAny;

#[derive(Template)]
#[template(path = "domains/list.html")]
struct Domains<'a> {
    cx: &'a Context<'a>,
    settings: Block<List<api::Domain<'a>>>,
    gate: Block<api::Gate>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let gate = cx.get("/v1/gate").query("window_ms", api::Window::MIN_MS);
    let (settings, gate) = join!(cx.get("/v1/domains").list(), gate.send());
    cx.page(Domains { cx, settings, gate })
}

#[derive(Template)]
#[template(path = "domains/change.html")]
struct Change<'a> {
    cx: &'a Context<'a>,
    domain: &'a str,
    /// `None` if it has no settings.
    now: Block<Option<api::Domain<'a>>>,
    resets: bool,
}

impl Change<'_> {
    fn settings(&self) -> Option<&api::Domain<'_>> {
        self.now.as_ref().ok()?.as_ref()
    }

    fn verb(&self) -> &'static str {
        if self.resets { "Reset" } else { "Save" }
    }

    /// Whether the form can be sent. One that was sent keeps its button, so that it can be repeated.
    fn is_ready(&self) -> bool {
        self.now.as_ref().map_or(self.cx.is_post(), |now| now.is_some() || !self.resets)
    }

    /// The present value of a field of the form.
    fn present(&self, field: &str) -> String {
        let Some(now) = self.settings() else { return String::new() };
        let number = |number: Option<u64>| number.map(|it| it.to_string()).unwrap_or_default();
        match field {
            "seen" => now.version.to_string(),
            "queue_max" => number(now.queue_max),
            "share" => number(now.share),
            "latency" if now.strict_latency => "strict".to_owned(),
            "waits" if now.long_waits => "long".to_owned(),
            _ => String::new(),
        }
    }

    /// The version that saving replaces. Once a change by somebody else is shown, it is that one.
    fn seen(&self) -> String {
        if self.now.is_ok() { self.present("seen") } else { self.cx.value("seen").to_owned() }
    }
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
        let body = json!({"queue_max": queue_max, "share": share, "strict_latency": strict_latency, "long_waits": long_waits.then_some(true)});
        change(cx, cx.put("/v1/domains").json(body)).await
    };
    match cx.attempt(save).await {
        Some(_) => cx.done(link("domains"), Notice::DomainSet),
        None => form(cx, false).await,
    }
}

pub(super) async fn reset(cx: &Context<'_>) -> Reply {
    match cx.attempt(change(cx, cx.delete("/v1/domains"))).await {
        Some(_) => cx.done(link("domains"), Notice::DomainReset),
        None => form(cx, true).await,
    }
}

/// A change is conditional on the version that its form showed.
async fn change(cx: &Context<'_>, call: Call<'_>) -> Block<IgnoredAny> {
    let call = match cx.number("seen")? {
        Some(seen) => call.header("if-match", format!("\"{seen}\"")),
        None => call.header("if-none-match", "*"),
    };
    call.query("domain", cx.required("domain")?)
        .query("reason", cx.required("reason")?)
        .send()
        .await
}

async fn form(cx: &Context<'_>, resets: bool) -> Reply {
    let domain = cx.required("domain")?;
    let now = match cx.get("/v1/domains").query("domain", domain).send().await {
        Err(Failure { status: 404, .. }) => Ok(None),
        Err(failure) if failure.status == 400 => return Err(failure),
        read => read.map(Some),
    };
    cx.page(Change { cx, domain, now, resets })
}
