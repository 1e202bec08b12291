//! The rules of the built-in policy `cel`. People write each rule with its message, and a binding
//! stores them as lists that correspond by position.

use super::args::SettingFlags;
use crate::args::parsed;
use crate::escape::escape;
use crate::failure::Failure;
use clap::ArgMatches;
use leasehold_wire::api::{SettingValue, Settings};
use serde::{Deserialize, Serialize};
use std::mem::take;

pub(super) const POLICY: &str = "cel";
pub(super) const RULES: &str = "rules";
pub(super) const MESSAGES: &str = "messages";
pub(super) const MESSAGE_EXPRESSIONS: &str = "message_expressions";
/// The settings whose items correspond by position.
pub(super) const LISTS: [&str; 3] = [RULES, MESSAGES, MESSAGE_EXPRESSIONS];
pub(super) const NOT_BEFORE: &str = "not_before";
pub(super) const MAX_TTL: &str = "max_ttl";

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table like { rule = '...', message = '...' }")]
pub(super) struct Rule {
    pub(super) rule: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) message: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) message_expression: String,
}

impl Rule {
    /// Its item of one of the [`LISTS`].
    fn item(&mut self, list: &str) -> &mut String {
        match list {
            RULES => &mut self.rule,
            MESSAGES => &mut self.message,
            _ => &mut self.message_expression,
        }
    }
}

/// All that one binding says in CEL.
#[derive(Default)]
pub(super) struct RuleSet {
    pub(super) rules: Vec<Rule>,
    pub(super) not_before: Option<String>,
    pub(super) max_ttl: Option<String>,
}

impl RuleSet {
    /// Reads `--rule`, `--message`, `--message-expression`, `--not-before` and `--max-ttl`.
    pub(super) fn of_flags(given: &ArgMatches) -> Result<Self, Failure> {
        let flags: SettingFlags = parsed(given)?;
        let positions = |flag: &str| given.indices_of(flag).into_iter().flatten();
        let without_message = |rule| Rule { rule, ..Rule::default() };
        let mut rules: Vec<_> = flags.rule.into_iter().map(without_message).collect();
        for (flag, list, texts) in [
            ("message", MESSAGES, flags.message),
            ("message_expression", MESSAGE_EXPRESSIONS, flags.message_expression),
        ] {
            for (position, text) in positions(flag).zip(texts) {
                let rules_before = positions("rule").filter(|rule| *rule < position).count();
                match rules[..rules_before].last_mut().map(|rule| rule.item(list)) {
                    Some(item) if item.is_empty() => *item = text,
                    _ => {
                        let flag = flag.replace('_', "-");
                        let advice = "each message must follow a --rule of its own";
                        return Err(Failure::Usage(escape(&format!("--{flag} {text}: {advice}"))));
                    }
                }
            }
        }
        Ok(Self { rules, not_before: flags.not_before, max_ttl: flags.max_ttl })
    }

    /// Moves the rules out of a binding's settings. Lists that cannot be paired stay there.
    pub(super) fn take(policy: &str, settings: &mut Settings) -> Self {
        let mut taken = Self::default();
        if policy != POLICY {
            return taken;
        }
        let count = texts(settings, RULES).len();
        if count > 0 && LISTS.iter().all(|list| texts(settings, list).len() <= count) {
            taken.rules.resize_with(count, Rule::default);
            for list in LISTS {
                for (rule, text) in taken.rules.iter_mut().zip(texts(settings, list)) {
                    rule.item(list).clone_from(text);
                }
                settings.remove(list);
            }
        }
        for (key, slot) in [(NOT_BEFORE, &mut taken.not_before), (MAX_TTL, &mut taken.max_ttl)] {
            if let Some(SettingValue::Text(expression)) = settings.get(key) {
                *slot = Some(expression.clone());
                settings.remove(key);
            }
        }
        taken
    }

    /// Writes the rules as settings. The error is a key that `settings` has already.
    pub(super) fn add_to(mut self, settings: &mut Settings) -> Result<(), &'static str> {
        for (key, expression) in [(NOT_BEFORE, self.not_before), (MAX_TTL, self.max_ttl)] {
            let Some(expression) = expression else { continue };
            if settings.contains_key(key) {
                return Err(key);
            }
            settings.insert(key.to_owned(), SettingValue::Text(expression));
        }
        if self.rules.is_empty() {
            return Ok(());
        }
        if let Some(key) = LISTS.into_iter().find(|key| settings.contains_key(*key)) {
            return Err(key);
        }
        for list in LISTS {
            let items: Vec<_> = self.rules.iter_mut().map(|rule| take(rule.item(list))).collect();
            if list == RULES || items.iter().any(|item| !item.is_empty()) {
                settings.insert(list.to_owned(), SettingValue::Texts(items));
            }
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.not_before.is_none() && self.max_ttl.is_none()
    }

    /// Each expression and message after its label, not yet escaped. A rule has the number that
    /// the code of its denial has.
    pub(super) fn labelled(&self) -> Vec<String> {
        let mut parts = Vec::new();
        for (index, Rule { rule, message, message_expression }) in self.rules.iter().enumerate() {
            parts.push(format!("rule {}: {rule}", index + 1));
            if !message.is_empty() {
                parts.push(format!("message: {message}"));
            }
            if !message_expression.is_empty() {
                parts.push(format!("message expression: {message_expression}"));
            }
        }
        parts.extend(self.not_before.iter().map(|expression| format!("not before: {expression}")));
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
