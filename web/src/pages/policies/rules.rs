//! Converts the rules of the built-in policy `cel` between the settings of a binding and the fields
//! of the editor.
//!
//! A rule is a condition in the expression language CEL that a request must meet, with an optional
//! message for the denied client. The settings store the rules as three parallel lists: `rules`,
//! `messages` and `message_expressions`. The editor has one row for each rule, with the fields
//! `rule-N`, `message-N` and `computed-N`. The settings and the editor also have the two single
//! expressions `not_before` and `max_ttl`.

use super::mistakes::Mistake;
use crate::pages::prelude::*;
use api::SettingValue::{Text, Texts};

/// The built-in policy that runs rules.
pub(super) const POLICY: &str = "cel";
/// The most rules that the policy accepts.
const RULES_MAX: usize = 16;
/// The settings that the editor shows and writes.
const KEYS: [&str; 5] = ["rules", "messages", "message_expressions", "not_before", "max_ttl"];

#[derive(Default)]
pub(super) struct Expression {
    pub(super) source: String,
    pub(super) mistakes: Vec<Mistake>,
}

impl Expression {
    fn new(source: &str) -> Self {
        // A browser posts each line break as CR LF.
        Self { source: source.replace("\r\n", "\n"), mistakes: Vec::new() }
    }
}

#[derive(Default)]
pub(super) struct Rule {
    pub(super) condition: Expression,
    pub(super) message: String,
    /// An expression that computes the message. `message` is used if it is empty or fails.
    pub(super) computed: Expression,
}

impl Rule {
    fn is_empty(&self) -> bool {
        self.condition.source.is_empty()
            && self.message.is_empty()
            && self.computed.source.is_empty()
    }
}

/// Picks the part of a rule that goes into one of the three lists of the settings.
type Column = fn(&Rule) -> &String;

pub(super) struct Rules {
    pub(super) list: Vec<Rule>,
    /// Computes the earliest time at which a request is allowed.
    pub(super) not_before: Expression,
    /// Computes the longest TTL that a request gets.
    pub(super) max_ttl: Expression,
}

impl Rules {
    /// The rules of a binding, or `None` unless it binds `cel` and has only the settings in `KEYS`.
    /// The name alone proves nothing, because an admin can upload any policy under it.
    pub(super) fn of(bound: &api::BindingRevision) -> Option<Self> {
        let has_only_rules = bound.settings.keys().all(|key| KEYS.contains(&key.as_str()));
        (bound.policy == POLICY && has_only_rules).then(|| Self::stored(&bound.settings))
    }

    /// Reads the rules from the settings of a binding.
    pub(super) fn stored(settings: &api::Settings) -> Self {
        let messages = texts(settings, "messages");
        let computed = texts(settings, "message_expressions");
        let list = texts(settings, "rules").iter().enumerate().map(|(at, source)| Rule {
            condition: Expression::new(source),
            message: messages.get(at).cloned().unwrap_or_default(),
            computed: computed.get(at).map(|source| Expression::new(source)).unwrap_or_default(),
        });
        let single = |key| Expression::new(texts(settings, key).first().map_or("", String::as_str));
        Self { list: list.collect(), not_before: single("not_before"), max_ttl: single("max_ttl") }
    }

    /// Reads the rules from the posted form. Empty rows are dropped, so that the form numbers the
    /// rules as the policy's error messages do.
    pub(super) fn typed(cx: &Context<'_>) -> Self {
        let rows = (1..=RULES_MAX).map(|number| Rule {
            condition: Expression::new(cx.value(&format!("rule-{number}"))),
            message: cx.value(&format!("message-{number}")).to_owned(),
            computed: Expression::new(cx.value(&format!("computed-{number}"))),
        });
        let list = rows.filter(|row| !row.is_empty());
        let single = |key| Expression::new(cx.value(key));
        Self { list: list.collect(), not_before: single("not_before"), max_ttl: single("max_ttl") }
    }

    pub(super) fn add_empty_row(&mut self) {
        if self.list.len() < RULES_MAX {
            self.list.push(Rule::default());
        }
    }

    /// Replaces the rules in `settings`, and keeps whatever else is set.
    pub(super) fn applied_to(&self, mut settings: api::Settings) -> Block<api::Settings> {
        if let Some(at) = self.list.iter().position(|rule| rule.condition.source.is_empty()) {
            let detail = format!(
                "Message {} has no rule. Enter the rule's condition, or clear the message.",
                at + 1
            );
            return Err(Failure::invalid("rules", detail));
        }
        settings.retain(|key, _| !KEYS.contains(&key.as_str()));
        let columns: [(&str, Column); 3] = [
            ("rules", |rule| &rule.condition.source),
            ("messages", |rule| &rule.message),
            ("message_expressions", |rule| &rule.computed.source),
        ];
        for (key, text) in columns {
            // Empty texts keep the lists aligned, but are left out at the end of a list.
            if let Some(last) = self.list.iter().rposition(|rule| !text(rule).is_empty()) {
                settings.insert(
                    key.into(),
                    Texts(self.list[..=last].iter().map(text).cloned().collect()),
                );
            }
        }
        for (key, written) in [("not_before", &self.not_before), ("max_ttl", &self.max_ttl)] {
            if !written.source.is_empty() {
                settings.insert(key.into(), Text(written.source.clone()));
            }
        }
        Ok(settings)
    }

    /// Attaches to each expression the mistakes that the API's error names in it.
    pub(super) fn mark(&mut self, failure: &Failure) {
        for (at, Rule { condition, computed, .. }) in self.list.iter_mut().enumerate() {
            for (key, written) in [("rules", condition), ("message_expressions", computed)] {
                written.mistakes =
                    Mistake::find(&failure.problems, key, Some(at + 1), &written.source);
            }
        }
        for (key, written) in [("not_before", &mut self.not_before), ("max_ttl", &mut self.max_ttl)]
        {
            written.mistakes = Mistake::find(&failure.problems, key, None, &written.source);
        }
    }
}

fn texts<'a>(settings: &'a api::Settings, key: &str) -> &'a [String] {
    match settings.get(key) {
        Some(Texts(texts)) => texts,
        Some(Text(text)) => std::slice::from_ref(text),
        _ => &[],
    }
}
