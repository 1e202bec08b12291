//! `leasehold watch`: prints lock events as they happen, until it is interrupted or its reader
//! closes standard output.

use crate::escape::escape;
use crate::failure::Failure;
use crate::output::{self, Output, json};
use crate::service::Service;
use leasehold_client::{WatchFilter, WatchItem};
use leasehold_wire::api::{Event, Gap};
use serde::Serialize;
use std::pin::pin;

const AFTER: &str = "\
Each event is printed once and in order, even across reconnects. If events are no longer retained,
a gap is printed instead, and you should read the current state again. JSON output has one object
per line, and a gap has \"event\": \"gap\".

Example:
  leasehold watch --prefix payments/ --output json | jq .event";

/// Print lock events as they happen
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Watch only this lock
    #[arg(long, value_name = "RESOURCE", group = "what")]
    resource: Option<String>,
    /// Watch only locks whose names start with this prefix
    #[arg(long, value_name = "TEXT", group = "what")]
    prefix: Option<String>,
    /// Watch only the locks and settings of this domain
    #[arg(long, value_name = "DOMAIN", group = "what")]
    domain: Option<String>,
    /// Start after this revision [default: now]
    #[arg(long, value_name = "REVISION")]
    from: Option<String>,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let filter = given
        .resource
        .clone()
        .map(WatchFilter::Resource)
        .or_else(|| given.prefix.clone().map(WatchFilter::Prefix))
        .or_else(|| given.domain.clone().map(WatchFilter::Domain))
        .unwrap_or_default();
    let mut watch = service.client.watch(filter, given.from.clone());
    let mut abandoned = pin!(output::abandoned());
    loop {
        let item = tokio::select! {
            item = watch.next() => item,
            () = &mut abandoned => None,
        };
        let Some(item) = item.transpose()? else { return Ok(()) };
        match service.output {
            Output::Json => output::line(&document(&item)?)?,
            Output::Human => output::line(&render(&item))?,
        }
    }
}

/// The JSON line for a gap, a range of events that the service has not kept. It has an `event`
/// field like the events, so that a program can tell all lines apart by that field.
#[derive(Serialize)]
struct GapLine<'a> {
    event: &'static str,
    #[serde(flatten)]
    gap: &'a Gap<'static>,
}

fn document(item: &WatchItem) -> Result<String, Failure> {
    match item {
        WatchItem::Event(event) => json(event),
        WatchItem::Gap(gap) => json(&GapLine { event: Gap::EVENT, gap }),
    }
}

fn render(item: &WatchItem) -> String {
    match item {
        WatchItem::Event(event) => sentence(event),
        WatchItem::Gap(gap) => {
            format!(
                "gap: events after revision {} up to {} are no longer retained",
                gap.from, gap.to
            )
        }
    }
}

fn sentence(event: &Event<'_>) -> String {
    let mut parts = vec![event.happened_at.to_string(), event.revision.to_string()];
    parts.push(format!("{:<15}", event.event.as_str()));
    parts.extend([&event.resource, &event.domain].into_iter().flatten().map(|text| escape(text)));
    parts.extend(event.token.map(|token| format!("token {token}")));
    let named = [("client", &event.client_id), ("how", &event.how), ("by", &event.by)];
    let named = named.into_iter().chain([
        ("did", &event.action),
        ("on", &event.target),
        ("because", &event.reason),
        ("result", &event.result),
    ]);
    parts.extend(
        named.filter_map(|(name, text)| Some(format!("{name} {}", escape(text.as_ref()?)))),
    );
    parts.extend(event.outcome.map(|outcome| outcome.describe(event.exit_code)));
    parts.extend(event.mode.map(|mode| crate::holder::mode(mode).to_owned()));
    parts.extend(event.ttl_ms.map(|ms| format!("ttl {}", crate::duration::human(ms))));
    parts.extend(event.priority.map(|priority| format!("priority {priority}")));
    parts.extend(event.granted_at.map(|at| format!("granted at {at}")));
    parts.extend((!event.policies.is_empty()).then(|| crate::holder::verdicts(&event.policies)));
    parts.join("  ")
}
