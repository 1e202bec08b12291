//! The rules of the built-in policy `cel`. People write each rule with its message, and a binding
//! stores them as two lists that correspond by position.

use super::args::SettingFlags;
use crate::args::parsed;
use crate::failure::Failure;
use crate::output::escape;
use clap::ArgMatches;
use leasehold_wire::api::{SettingValue, Settings};
use serde::{Deserialize, Serialize};

pub(super) const POLICY: &str = "cel";
pub(super) const RULES: &str = "rules";
pub(super) const MESSAGES: &str = "messages";
pub(super) const MAX_TTL: &str = "max_ttl";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table like { rule = '...', message = '...' }")]
pub(super) struct Rule {
    pub(super) rule: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) message: String,
}

/// All that one binding says in CEL.
#[derive(Default)]
pub(super) struct RuleSet {
    pub(super) rules: Vec<Rule>,
    pub(super) max_ttl: Option<String>,
}

impl RuleSet {
    /// Reads `--rule`, `--message` and `--max-ttl`.
    pub(super) fn of_flags(given: &ArgMatches) -> Result<Self, Failure> {
        let flags: SettingFlags = parsed(given)?;
        let positions = |flag: &str| given.indices_of(flag).into_iter().flatten();
        let without_message = |rule| Rule { rule, message: String::new() };
        let mut rules: Vec<_> = flags.rule.into_iter().map(without_message).collect();
        for (position, message) in positions("message").zip(flags.message) {
            let rules_before = positions("rule").filter(|rule| *rule < position).count();
            match rules[..rules_before].last_mut() {
                Some(rule) if rule.message.is_empty() => rule.message = message,
                _ => {
                    let advice = "each message must follow a --rule of its own";
                    return Err(Failure::Usage(escape(&format!("--message {message}: {advice}"))));
                }
            }
        }
        Ok(Self { rules, max_ttl: flags.max_ttl })
    }

    /// Moves the rules out of a binding's settings. Lists that cannot be paired stay there.
    pub(super) fn take(policy: &str, settings: &mut Settings) -> Self {
        let mut taken = Self::default();
        if policy != POLICY {
            return taken;
        }
        let (rules, messages) = (texts(settings, RULES), texts(settings, MESSAGES));
        if !rules.is_empty() && messages.len() <= rules.len() {
            for (index, rule) in rules.iter().enumerate() {
                let message = messages.get(index).cloned().unwrap_or_default();
                taken.rules.push(Rule { rule: rule.clone(), message });
            }
            settings.remove(RULES);
            settings.remove(MESSAGES);
        }
        if let Some(SettingValue::Text(expression)) = settings.get(MAX_TTL) {
            taken.max_ttl = Some(expression.clone());
            settings.remove(MAX_TTL);
        }
        taken
    }

    /// Writes the rules as settings. The error is a key that `settings` has already.
    pub(super) fn add_to(self, settings: &mut Settings) -> Result<(), &'static str> {
        if let Some(expression) = self.max_ttl {
            if settings.contains_key(MAX_TTL) {
                return Err(MAX_TTL);
            }
            settings.insert(MAX_TTL.to_owned(), SettingValue::Text(expression));
        }
        if self.rules.is_empty() {
            return Ok(());
        }
        if let Some(key) = [RULES, MESSAGES].into_iter().find(|key| settings.contains_key(*key)) {
            return Err(key);
        }
        let (rules, messages): (Vec<String>, Vec<String>) =
            self.rules.into_iter().map(|one| (one.rule, one.message)).unzip();
        settings.insert(RULES.to_owned(), SettingValue::Texts(rules));
        if messages.iter().any(|message| !message.is_empty()) {
            settings.insert(MESSAGES.to_owned(), SettingValue::Texts(messages));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.max_ttl.is_none()
    }

    /// Each expression and message after its label, not yet escaped. A rule has the number that
    /// the code of its denial has.
    pub(super) fn labelled(&self) -> Vec<String> {
        let mut parts = Vec::new();
        for (index, Rule { rule, message }) in self.rules.iter().enumerate() {
            parts.push(format!("rule {}: {rule}", index + 1));
            if !message.is_empty() {
                parts.push(format!("message: {message}"));
            }
        }
        parts.extend(self.max_ttl.iter().map(|expression| format!("max TTL: {expression}")));
        parts
    }
}

/// A list among the settings. Policies take a single text as a list of one.
pub(super) fn texts<'a>(settings: &'a Settings, key: &str) -> &'a [String] {
    match settings.get(key) {
        Some(SettingValue::Texts(texts)) => texts,
        Some(SettingValue::Text(text)) => std::slice::from_ref(text),
        _ => &[],
    }
}
