//! Gathers the settings of `serve` as unparsed text, each with its origin.
//!
//! A flag overrides an environment variable, which overrides the settings file, which overrides the
//! default. The origins are kept for error messages, `--print-config` and `/v1/config`. The module
//! `resolve` parses the texts.

use super::Settings;
use super::command::serve_command;
use super::keys::{self, Kind};
use clap::ArgMatches;
use leasehold_core::Limits;
use leasehold_process::duration::duration;
use leasehold_process::settings::{Environment, Origin, Sources};
use leasehold_wire::api::Setting;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;

const PREFIX: &str = "LEASEHOLD_";

type Origins = BTreeMap<&'static str, Origin>;

/// The text and the origin of every setting.
#[derive(Debug, Clone)]
pub(crate) struct Raw {
    pub(super) sources: Sources,
    /// The settings in which an empty flag or variable overrides a real value, each with the origin
    /// of that value. Such an override is often a mistake.
    pub(super) overridden: Origins,
    /// Whether `LEASEHOLD_CONFIG` is empty, and no flag names the file instead.
    pub(super) has_empty_config: bool,
}

impl Raw {
    /// Merges the flags, the environment and the settings file.
    pub(crate) fn gather(flags: &ArgMatches, environment: &Environment) -> Self {
        let has_empty_config = !flags.contains_id("config")
            && environment.get("LEASEHOLD_CONFIG").is_some_and(String::is_empty);
        // The merge keeps only the winning value of each setting. So the empty flags and variables
        // are taken out first and applied afterwards, when the result shows which values they
        // override.
        let (mut flags, mut environment) = (flags.clone(), environment.clone());
        let empty = take_empty(&mut flags, &mut environment);
        let mut sources = Sources::read(&serve_command(), &flags, PREFIX, &environment);
        let mut overridden = Origins::new();
        for (name, origin) in empty {
            match &sources.values[name] {
                // A flag with a value wins over an empty variable.
                (_, Origin::Flag) => continue,
                (values, other) if *other != Origin::Default && !values.iter().all(is_blank) => {
                    overridden.insert(name, other.clone());
                }
                _ => {}
            }
            sources.values.insert(name.to_owned(), (Vec::new(), origin));
        }
        sources.unknown_variables.retain(|variable| !is_of_other_part(&variable[PREFIX.len()..]));
        let mut raw = Self { sources, overridden, has_empty_config };
        raw.fill_from_secrets_dir();
        raw
    }

    /// `--secrets-dir` is shorthand for five settings. This fills in those that have no value of
    /// their own.
    fn fill_from_secrets_dir(&mut self) {
        if is_blank(self.text("secrets_dir")) {
            return;
        }
        let dir = PathBuf::from(self.text("secrets_dir").trim());
        for (name, value) in [
            ("auth", PathBuf::from("required")),
            ("admin_credential_file", dir.join("admin.secret")),
            ("cluster_key_file", dir.join("cluster.key")),
            ("tls_cert", dir.join("node.pem")),
            ("tls_key", dir.join("node.key")),
        ] {
            if *self.origin(name) == Origin::Default || is_blank(self.text(name)) {
                let filled = (vec![value.into()], Origin::File(dir.clone()));
                self.sources.values.insert(name.to_owned(), filled);
            }
        }
    }

    /// The environment variables that start with `LEASEHOLD_` but are not settings of any command.
    pub(crate) fn unknown_variables(&self) -> &[String] {
        &self.sources.unknown_variables
    }

    /// The value of a setting as one string. The items of a list are joined with commas, and a
    /// duration with a unit is converted to milliseconds.
    pub(super) fn text(&self, name: &str) -> String {
        let text = self.sources.values[name].0.join(OsStr::new(",")).to_string_lossy().into_owned();
        match duration(text.trim()) {
            Ok(span) if name.ends_with("_ms") => span.as_millis().to_string(),
            _ => text,
        }
    }

    pub(super) fn origin(&self, name: &str) -> &Origin {
        &self.sources.values[name].1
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

    /// The rows of `/v1/config`. Settings that are stored in the cluster at its bootstrap show the
    /// value in `in_force`, because this node's own value for them is ignored.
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

/// Removes the settings that are empty, and returns where each was given.
fn take_empty(flags: &mut ArgMatches, variables: &mut Environment) -> Origins {
    let mut empty = Origins::new();
    for name in keys::all().map(|key| key.name) {
        let variable = format!("{PREFIX}{}", name.to_ascii_uppercase());
        if variables.get(&variable).is_some_and(is_blank) {
            variables.remove(&variable);
            empty.insert(name, Origin::Environment(variable));
        }
        if flags.get_raw(name).is_some_and(|mut values| values.all(is_blank)) {
            flags.try_clear_id(name).expect("every setting has a flag");
            empty.insert(name, Origin::Flag);
        }
    }
    empty
}

/// Whether a value has only white space and commas. Commas count because a list of unset variables,
/// such as `$A,$B`, leaves them behind.
fn is_blank(value: impl AsRef<OsStr>) -> bool {
    value.as_ref().to_string_lossy().chars().all(|it| it == ',' || it.is_whitespace())
}

/// Whether a variable, named without `LEASEHOLD_`, belongs to the client commands, the log or the
/// fence proxy. `serve` does not warn of those as unknown.
fn is_of_other_part(name: &str) -> bool {
    matches!(name, "SERVER" | "SERVER_CA" | "SERVER_PROXY" | "CLIENT_CERT" | "CLIENT_KEY")
        || matches!(name, "CREDENTIAL" | "CREDENTIAL_FILE" | "CREDENTIAL_COMMAND")
        || matches!(name, "HEADERS" | "SLOT" | "PERIOD" | "LOG")
        || name.starts_with("FENCE_PROXY_")
}
