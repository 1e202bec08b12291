//! The tables `[domains.NAME]` in the file of `policy apply`, and the changes that they ask for.
//!
//! A table states all settings of its domain, so an omitted one returns to its default. An empty
//! table still configures the domain, which gives it statistics and a share of the history.

use super::apply::UNCHANGED;
use super::diff::{self, Difference, Fields};
use super::file::is_default;
use super::{input, versions};
use crate::args::ms;
use crate::duration::duration;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use leasehold_client::Error;
use leasehold_wire::api::domain::DOMAINS_MAX;
use leasehold_wire::api::{Domain, SetDomain};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::json;
use std::path::Path;

/// The table `[domains.NAME]`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table like [domains.NAME]")]
pub(super) struct Entry {
    #[serde(skip_serializing_if = "is_default")]
    queue_max: Option<u64>,
    #[serde(skip_serializing_if = "is_default_share")]
    share: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    strict_latency: bool,
    #[serde(skip_serializing_if = "is_default")]
    long_waits: bool,
    /// Zero means that the domain has no hold target.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "hold_target_ms")]
    hold_target_ms: u64,
}

/// The service stores a share of 1 if it is given one, but that must not count as a difference.
fn is_default_share(share: &Option<u64>) -> bool {
    matches!(share, None | Some(1))
}

/// Reads a number of milliseconds or a duration such as `"2.5s"`, as for a binding's settings.
fn hold_target_ms<'de, D: Deserializer<'de>>(source: D) -> Result<u64, D::Error> {
    let read = match toml::Value::deserialize(source)? {
        toml::Value::String(text) => {
            duration(&text).map(ms).map_err(|why| format!("`{text:.80}`: {why}"))
        }
        other => u64::deserialize(other).map_err(|error| error.message().to_owned()),
    };
    read.map_err(|why| de::Error::custom(format!("`hold_target_ms`: {why}")))
}

impl Entry {
    /// Checks the ranges here, because the service would do so only after earlier changes are made.
    pub(super) fn check(self) -> Result<(), String> {
        let hold_target_ms = Some(self.hold_target_ms).filter(|ms| *ms != 0);
        for (key, value, range) in [
            ("queue_max", self.queue_max, 1..=u32::MAX.into()),
            ("share", self.share, 1..=SetDomain::SHARE_MAX),
            ("hold_target_ms", hold_target_ms, SetDomain::HOLD_TARGET_MS),
        ] {
            if let Some(value) = value.filter(|value| !range.contains(value)) {
                let (min, max) = range.into_inner();
                return Err(format!("`{key}` is {value}, and must be from {min} to {max}"));
            }
        }
        Ok(())
    }

    fn fields(self) -> Fields {
        serde_json::from_value(json!(self)).unwrap_or_default()
    }
}

impl From<&Domain<'_>> for Entry {
    fn from(domain: &Domain<'_>) -> Self {
        let Domain { queue_max, share, strict_latency, long_waits, hold_target_ms, .. } = *domain;
        let hold_target_ms = hold_target_ms.unwrap_or(0);
        Self { queue_max, share, strict_latency, long_waits, hold_target_ms }
    }
}

/// One domain of a file.
#[derive(Debug)]
pub(super) struct Declared {
    pub(super) name: String,
    pub(super) entry: Entry,
    pub(super) line: usize,
}

impl Declared {
    /// A failure that says `why` after the domain's file, line and name.
    pub(super) fn wrong(&self, path: &Path, why: &str) -> Failure {
        input::wrong(path, format!("line {}: domain `{}`: {why}", self.line, self.name))
    }
}

/// The planned change of one domain. This is also the JSON output.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) domain: String,
    /// `create` or `change`.
    action: &'static str,
    differences: Vec<Difference>,
    #[serde(skip)]
    new: Entry,
    /// The version of the settings that were compared with the file, if the domain has any.
    #[serde(skip)]
    version: Option<String>,
}

/// Returns a step for each domain of the file at `path` that differs from its settings in `all`.
pub(super) async fn plan(
    path: &Path,
    file: &[Declared],
    all: &[Domain<'static>],
    service: &Service,
) -> Result<Vec<Step>, Failure> {
    let mut room = DOMAINS_MAX.saturating_sub(all.len());
    let mut steps = Vec::new();
    for declared @ Declared { name, entry, .. } in file {
        let wrong = |why: &str| declared.wrong(path, &format!("{why}{UNCHANGED}"));
        let old = all.iter().find(|one| one.domain == *name);
        if old.is_none() {
            let full = || wrong(&format!("at most {DOMAINS_MAX} domains can have settings"));
            room = room.checked_sub(1).ok_or_else(full)?;
            // The list also lacks a domain whose name is invalid, or that the caller may not read.
            // The service refuses a request for such a domain.
            versions::if_found(service.client.domain(name).await).map_err(|error| match error {
                Error::Invalid(_) => wrong(&error.to_string()),
                _ => error.into(),
            })?;
        }
        let from = old.map(Entry::from).unwrap_or_default();
        let differences = diff::between(&from.fields(), &entry.fields());
        if old.is_none() || !differences.is_empty() {
            let action = if old.is_none() { "create" } else { "change" };
            let version = old.map(|old| old.version.to_string());
            steps.push(Step { domain: name.clone(), action, differences, new: *entry, version });
        }
    }
    Ok(steps)
}

impl Step {
    pub(super) fn shown(&self) -> String {
        diff::shown(&format!("{} domain {}", self.action, self.domain), &self.differences)
    }

    /// Carries out the step, and returns the text that reports it.
    pub(super) async fn make(
        &self,
        service: &Service,
        reason: Option<&str>,
    ) -> Result<String, Failure> {
        let mut settings = SetDomain::default();
        settings.queue_max = self.new.queue_max;
        settings.share = self.new.share;
        settings.strict_latency = self.new.strict_latency;
        settings.long_waits = self.new.long_waits;
        // Always send the hold target, because the service keeps the old one if it is omitted.
        settings.hold_target_ms = Some(self.new.hold_target_ms);
        service.client.set_domain(&self.domain, &settings, self.version.as_deref(), reason).await?;
        Ok(format!("the domain {} is configured", escape(&self.domain)))
    }
}
