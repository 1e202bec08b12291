//! Converts between the two forms of the rules of the built-in policy `cel`.
//!
//! A *rule* is an expression in the language CEL that must be true for a request to be allowed.
//! People write each rule together with the message for its denial, in flags or in a TOML file. But
//! a binding's settings cannot nest, so they hold three parallel lists: the rules, their messages,
//! and the expressions that compute messages. Items at the same position belong together.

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
/// The setting with an expression for the earliest time of a grant.
pub(super) const NOT_BEFORE: &str = "not_before";
/// The setting with an expression for the longest TTL.
pub(super) const MAX_TTL: &str = "max_ttl";

/// One rule with its message. An empty string means that there is none.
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
    /// The field of this rule that is stored in `list`, which is one of the [`LISTS`].
    fn item(&mut self, list: &str) -> &mut String {
        match list {
            RULES => &mut self.rule,
            MESSAGES => &mut self.message,
            _ => &mut self.message_expression,
        }
    }
}

/// All CEL expressions of one binding, in the form in which people write them.
#[derive(Default)]
pub(super) struct RuleSet {
    pub(super) rules: Vec<Rule>,
    pub(super) not_before: Option<String>,
    pub(super) max_ttl: Option<String>,
}

impl RuleSet {
    /// Reads `--rule`, `--message`, `--message-expression`, `--not-before` and `--max-ttl`. A
    /// message belongs to the last `--rule` before it.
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

    /// Moves the CEL expressions out of the settings of a binding of `policy`. If there are more
    /// messages than rules, they cannot be paired, and all three lists stay in `settings`.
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

    /// Adds the expressions to `settings`. Fails with the key of a setting that is already there.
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

    /// Each expression and message after a label, not yet escaped. Rules are numbered from 1, as in
    /// the codes of their denials.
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

/// The list of strings in the setting `key`. A single string counts as a list of one, as it does
/// for policies.
pub(super) fn texts<'a>(settings: &'a Settings, key: &str) -> &'a [String] {
    match settings.get(key) {
        Some(SettingValue::Texts(texts)) => texts,
        Some(SettingValue::Text(text)) => std::slice::from_ref(text),
        _ => &[],
    }
}
