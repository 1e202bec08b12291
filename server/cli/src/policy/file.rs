//! The TOML file of bindings and domains that `policy apply` and `policy test` read, and
//! `policy export` writes.
//!
//! A binding takes three forms here. `Entry` is its table in the file. [`Declared`] is an entry
//! that has passed the checks that need no policy. `SetBinding` is the API's form, which also needs
//! the policy's version, because that defines the types of the settings.
//!
//! An entry can *pin* its policy's code with `sha256`. It can also have the keys `rules`,
//! `not_before` and `max_ttl`, which are short for the settings of the built-in policy `cel`.

use super::args::{Named, named};
use super::mistakes::with_excerpts;
use super::rules::{self, Rule, RuleSet};
use super::{domains, input};
use crate::failure::Failure;
use leasehold_builtin_policies::replaces;
use leasehold_wire::api::binding::BINDINGS_MAX;
use leasehold_wire::api::pattern::{Pattern, doubt};
use leasehold_wire::api::policy_version::{NAME_ALLOWED, is_name};
use leasehold_wire::api::{
    BindingMode, BindingRole, CountBy, OnFailure, PolicyProblem, PolicyVersion, SetBinding,
    Settings,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::Spanned;

/// The most bindings that a cluster can have, and so that an admin's export can have.
const DECLARED_MAX: usize = BINDINGS_MAX + BINDINGS_MAX / 2;

pub(super) const NO_BINDINGS: &str =
    "the file has no table like [bindings.NAME]; to declare no bindings at all, write [bindings]";

/// The whole file. The key `K` is a name, with its position in the text when the file is read.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File<K: Ord> {
    /// The domains are written first. A script that picks bindings from an export, like the one in
    /// `docs/capacity.md`, would take any later tables for a part of the last binding.
    #[serde(default = "BTreeMap::new", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) domains: BTreeMap<K, domains::Entry>,
    pub(super) bindings: Option<BTreeMap<K, Entry>>,
}

/// A file that has passed the checks that need no policy.
#[derive(Debug)]
pub struct Contents {
    /// The bindings, by name.
    pub bindings: Vec<Declared>,
    /// Whether the file has the table `bindings`. `--prune` requires it, because it would otherwise
    /// delete all bindings when it is given a file of domains.
    pub(super) has_bindings: bool,
    pub(super) domains: Vec<domains::Declared>,
}

/// The table `[bindings.NAME]`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pattern: String,
    /// Patterns of resources to leave out, although they match `pattern`.
    #[serde(default, skip_serializing_if = "is_default")]
    except: Vec<String>,
    /// `NAME` or `NAME@VERSION`. It defaults to `cel` in an entry with CEL expressions.
    #[serde(default)]
    policy: String,
    /// The digest that the policy's file must have.
    #[serde(default, skip_serializing_if = "is_default")]
    sha256: Option<String>,
    /// Whether the policy's verdicts are enforced or only recorded, or the binding is off.
    #[serde(default)]
    mode: Option<BindingMode>,
    /// The stage in which the policy runs. Within a stage, the lowest `order` runs first.
    #[serde(default, skip_serializing_if = "is_default")]
    role: BindingRole,
    #[serde(default, skip_serializing_if = "is_default")]
    order: u32,
    /// What happens to an acquire if the policy fails to give a verdict.
    #[serde(default, skip_serializing_if = "is_default")]
    on_failure: OnFailure,
    /// Whether the policy judges renewals too.
    #[serde(default, skip_serializing_if = "is_default")]
    on_renew: bool,
    /// Whether the policy judges a waiter again when its turn comes. `None` means true, so only
    /// `false` is written.
    #[serde(default, skip_serializing_if = "is_default")]
    on_turn: Option<bool>,
    /// Whose locks are counted for a quota, such as those of the client or of its principal.
    #[serde(default, skip_serializing_if = "is_default")]
    count_by: CountBy,
    #[serde(default, skip_serializing_if = "is_default")]
    settings: Settings,
    #[serde(default, skip_serializing_if = "is_default")]
    not_before: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    max_ttl: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rules: Vec<Rule>,
}

impl Entry {
    /// An entry that identifies the policy's code by its digest and not by its version number,
    /// because another cluster may have other code under the same number.
    pub(super) fn portable(rule: SetBinding, sha256: String) -> Self {
        Self { policy: rule.policy.clone(), sha256: Some(sha256), ..rule.into() }
    }

    /// Turns `rules`, `not_before` and `max_ttl` into the policy and the settings that they stand
    /// for.
    fn expand_rules(&mut self) -> Result<(), String> {
        let written = RuleSet {
            rules: std::mem::take(&mut self.rules),
            not_before: self.not_before.take(),
            max_ttl: self.max_ttl.take(),
        };
        if self.policy.is_empty() {
            if written.is_empty() {
                return Err("a binding needs `policy` or `rules`".to_owned());
            }
            self.policy = rules::POLICY.to_owned();
        }
        written.add_to(&mut self.settings).map_err(|key| {
            format!(
                "`{key}` is set twice, by the binding itself and in its `settings`: \
                 remove the key from `settings`"
            )
        })
    }

    /// Converts the entry to the API's form, with explicit defaults for omitted keys. Call
    /// [`Self::expand_rules`] first.
    fn into_rule(self, policy: String) -> SetBinding {
        let mut rule = SetBinding::new(self.pattern, policy);
        rule.except = Some(self.except);
        rule.mode = Some(self.mode.unwrap_or_default());
        rule.role = self.role;
        rule.order = self.order;
        rule.on_failure = self.on_failure;
        rule.on_renew = self.on_renew;
        rule.on_turn = self.on_turn.or(Some(true));
        rule.count_by = Some(self.count_by);
        rule.settings = self.settings;
        rule
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<SetBinding> for Entry {
    fn from(mut rule: SetBinding) -> Self {
        let RuleSet { rules, not_before, max_ttl } =
            RuleSet::take(&rule.policy, &mut rule.settings);
        Self {
            pattern: rule.pattern,
            except: rule.except.unwrap_or_default(),
            policy: format!("{}@{}", rule.policy, rule.version.unwrap_or_default()),
            sha256: None,
            mode: Some(rule.mode.unwrap_or_default()),
            role: rule.role,
            order: rule.order,
            on_failure: rule.on_failure,
            on_renew: rule.on_renew,
            on_turn: rule.on_turn.filter(|on_turn| !on_turn),
            count_by: rule.count_by.unwrap_or_default(),
            settings: rule.settings,
            not_before,
            max_ttl,
            rules,
        }
    }
}

/// One binding of a file, checked as far as that is possible without its policy.
#[derive(Debug)]
pub struct Declared {
    /// The binding's name, from `[bindings.NAME]`.
    pub name: String,
    /// The policy that the binding applies.
    pub policy: Named,
    /// The digest that the policy's Wasm file must have, in lower-case hex.
    pub sha256: Option<String>,
    /// Whether the entry has the key `mode`.
    pub(super) has_mode: bool,
    /// The binding without a policy version, and with its settings not yet converted to their
    /// types.
    written: SetBinding,
    path: PathBuf,
    line: usize,
}

/// Reads a file, and makes the checks that need no policy. `consequence` is appended to the message
/// for an invalid binding or domain, such as "; nothing was changed".
pub fn read(path: &Path, consequence: &str) -> Result<Contents, Failure> {
    // Git may check the file out with CRLF. A rule of several lines would then differ from the
    // stored one, and count as a change.
    let text = input::text(path)?.replace("\r\n", "\n");
    let line_ends: Vec<_> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line_of = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    let file: File<Spanned<String>> = toml::from_str(&text).map_err(|error| {
        let span = error.span().unwrap_or_default();
        let line = line_of(span.start);
        let why = match (error.message(), text.get(span)) {
            ("duplicate key", Some(key)) => format!("duplicate key `{key:.80}`"),
            (other, _) => other.to_owned(),
        };
        let hint = crate::settings::space_hint(&text, &error);
        input::wrong(path, format!("line {line}: {why}{hint}"))
    })?;
    let has_bindings = file.bindings.is_some();
    if !has_bindings && file.domains.is_empty() {
        return Err(input::wrong(path, NO_BINDINGS));
    }
    let bindings = file.bindings.unwrap_or_default();
    let count = bindings.len();
    if count > DECLARED_MAX {
        let why =
            format!("the file has {count} bindings, but an admin can store at most {BINDINGS_MAX}");
        return Err(input::wrong(path, why + consequence));
    }
    let declare = |(name, entry): (Spanned<String>, Entry)| {
        let line = line_of(name.span().start);
        let name = name.into_inner();
        Declared::of(&name, entry, path, line)
            .map_err(|why| wrong(path, line, &name, &(why + consequence)))
    };
    let bindings = bindings.into_iter().map(declare).collect::<Result<_, _>>()?;
    let mut domains = Vec::new();
    for (name, entry) in file.domains {
        let line = line_of(name.span().start);
        let declared = domains::Declared { name: name.into_inner(), entry, line };
        entry.check().map_err(|why| declared.wrong(path, &(why + consequence)))?;
        domains.push(declared);
    }
    Ok(Contents { bindings, has_bindings, domains })
}

fn wrong(path: &Path, line: usize, binding: &str, why: &str) -> Failure {
    input::wrong(path, format!("line {line}: binding `{binding}`: {why}"))
}

impl Declared {
    fn of(name: &str, mut entry: Entry, path: &Path, line: usize) -> Result<Self, String> {
        if !is_name(name) {
            return Err(format!("a binding name must have {NAME_ALLOWED}"));
        }
        entry.expand_rules()?;
        Pattern::parse(&entry.pattern)
            .and_then(|it| it.exceptions(&entry.except))
            .map_err(|wrong| wrong.to_string())?;
        let patterns = [&entry.pattern].into_iter().chain(&entry.except);
        patterns.filter_map(|it| doubt(it)).for_each(|doubt| crate::notice::warning(&doubt));
        let policy = named(&entry.policy)?;
        let sha256 = entry.sha256.as_deref().map(digest).transpose()?;
        let has_mode = entry.mode.is_some();
        let written = entry.into_rule(policy.name.clone());
        let name = name.to_owned();
        Ok(Self { name, policy, sha256, has_mode, written, path: path.to_owned(), line })
    }

    /// Completes the binding for this version of its policy, and converts its settings to the types
    /// that the version declares. Fails if the entry pins other code. A pin on an earlier edition
    /// of a built-in policy also accepts a later, compatible edition.
    pub fn bound_to(&self, version: &PolicyVersion) -> Result<SetBinding, String> {
        let Named { name, .. } = &self.policy;
        let found = &version.sha256;
        let is_other = |pinned: &&String| *pinned != found && !replaces(name, found, pinned);
        if let Some(pinned) = self.sha256.as_ref().filter(is_other) {
            return Err(format!(
                "`sha256` is {pinned}, but the file of `{name}` has {found}{}",
                pin_advice(name)
            ));
        }
        let mut binding = self.written.clone();
        binding.version = Some(version.version);
        for (key, value) in &mut binding.settings {
            *value = input::typed(&version.about, key, value.clone())
                .map_err(|why| format!("`{key}`: {why}"))?;
        }
        input::warn_of_doubt(&version.about, &binding.settings);
        Ok(binding)
    }

    /// A failure that says `why` after the binding's file, line and name.
    #[must_use]
    pub fn wrong(&self, why: &str) -> Failure {
        wrong(&self.path, self.line, &self.name, why)
    }

    /// Like [`Self::wrong`], and also shows the lines of the settings that have `problems`.
    #[must_use]
    pub fn refused(&self, why: &str, problems: &[PolicyProblem]) -> Failure {
        with_excerpts(self.wrong(why), problems, &self.written.settings)
    }
}

/// Advice to append when a pin does not match. It is empty unless `policy` is built in, in which
/// case an upgrade of Leasehold may have changed its code.
pub(super) fn pin_advice(policy: &str) -> &'static str {
    match leasehold_builtin_policies::wasm(policy) {
        Some(_) => ". To take any edition of this built-in policy, remove `sha256`",
        None => "",
    }
}

/// Parses a SHA-256 in hex, in either case and with an optional `sha256:` prefix.
fn digest(typed: &str) -> Result<String, String> {
    const DIGITS: usize = 64;
    let digits = typed.trim().trim_start_matches("sha256:");
    if digits.len() != DIGITS || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(format!(
            "`sha256` is `{typed:.80}`, and must have the {DIGITS} digits that `policy check` prints"
        ));
    }
    Ok(digits.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn exported_rules_are_read_back_unchanged() {
        for settings in [
            json!({"rules": ["a == \"b\" &&\n  c.matches('\\\\d')", "d"], "messages": ["", "Nö, 'x'"]}),
            json!({"rules": ["a"], "max_ttl": "duration(\"1s\")"}),
            json!({"rules": ["a", "b"], "message_expressions": ["", "'no ' + resource"]}),
            json!({"rules": [], "max_ttl": "ttl"}),
            json!({"not_before": "previous.ended", "max_ttl": "ttl"}),
            json!({"rules": ["a"], "messages": ["one", "too many"]}),
        ] {
            let settings: Settings = serde_json::from_value(settings).expect("settings");
            let mut bound = SetBinding::new("", rules::POLICY);
            bound.settings = settings.clone();
            let exported = toml::to_string(&Entry::from(bound)).expect("TOML");
            let mut entry: Entry = toml::from_str(&exported).expect("an entry");
            entry.expand_rules().expect("nothing is set twice");
            assert_eq!(entry.settings, settings, "{exported}");
        }
    }
}
