//! The settings of `serve` as text, each with its origin.

use super::Settings;
use super::keys::{self, Kind};
use clap::ArgMatches;
use leasehold_core::Limits;
use leasehold_process::duration::duration;
use leasehold_process::settings::{Environment, Origin, Sources};
use leasehold_wire::api::Setting;
use std::ffi::OsStr;

const PREFIX: &str = "LEASEHOLD_";

#[derive(Debug, Clone)]
pub(crate) struct Raw(pub(super) Sources);

impl Raw {
    pub(crate) fn gather(flags: &ArgMatches, environment: &Environment) -> Self {
        let mut sources = Sources::read(&crate::args::serve(), flags, PREFIX, environment);
        // The client, the log and the fence proxy use the same prefix.
        sources.unknown_variables.retain(|variable| {
            let name = &variable[PREFIX.len()..];
            !matches!(
                name,
                "SERVER"
                    | "SLOT"
                    | "CREDENTIAL"
                    | "CREDENTIAL_FILE"
                    | "CREDENTIAL_COMMAND"
                    | "SERVER_CA"
                    | "SERVER_PROXY"
                    | "CLIENT_CERT"
                    | "CLIENT_KEY"
                    | "LOG"
            ) && !name.starts_with("FENCE_PROXY_")
        });
        Self(sources)
    }

    pub(crate) fn unknown_variables(&self) -> &[String] {
        &self.0.unknown_variables
    }

    /// Joins a list with commas, and converts a duration with a unit to milliseconds.
    pub(super) fn text(&self, name: &str) -> String {
        let text = self.0.values[name].0.join(OsStr::new(",")).to_string_lossy().into_owned();
        match duration(text.trim()) {
            Ok(span) if name.ends_with("_ms") => span.as_millis().to_string(),
            _ => text,
        }
    }

    pub(super) fn origin(&self, name: &str) -> &Origin {
        &self.0.values[name].1
    }

    /// The output of `--print-config`: TOML, with each origin in a comment.
    pub(crate) fn print(&self) -> String {
        let lines = keys::all().map(|key| {
            let text = self.text(key.name);
            let number = text.parse::<i64>().ok().filter(|_| key.is_number());
            let value = match (&key.kind, text.parse::<bool>()) {
                (Kind::Switch, Ok(on)) => on.into(),
                _ => number.map_or_else(|| key.redact(&text).into(), toml::Value::from),
            };
            // A line break in a path would end the comment.
            let origin = self.origin(key.name).to_string().replace(char::is_control, "?");
            format!("{} = {value}  # {origin}\n", key.name)
        });
        lines.collect()
    }

    /// The rows of `/v1/config`. For a replicated setting, the cluster's value wins.
    pub(crate) fn effective(&self, in_force: &Limits) -> Vec<Setting<'static>> {
        let mut cluster = Settings::defaults();
        cluster.node.limits.clone_from(in_force);
        let rows = keys::all().map(|key| {
            let given = self.text(key.name);
            let replicated = match key.kind {
                Kind::Number { field, .. } if key.is_replicated() => {
                    Some(field(&mut cluster).get().to_string())
                }
                _ => None,
            };
            let (value, origin) = match replicated.filter(|value| value != given.trim()) {
                Some(value) => (value, "cluster".to_owned()),
                None => (key.redact(&given).to_owned(), self.origin(key.name).to_string()),
            };
            Setting { name: key.name.into(), value: value.into(), origin: origin.into() }
        });
        rows.collect()
    }
}
