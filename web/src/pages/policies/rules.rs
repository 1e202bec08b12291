//! The rules of a `cel` binding: as its settings hold them, and as the editor's form does.

use super::mistakes::Mistake;
use crate::pages::prelude::*;
use api::SettingValue::{Text, Texts};

/// The built-in policy that runs rules.
pub(super) const POLICY: &str = "cel";
/// The policy takes no more.
const RULES_MAX: usize = 16;
const KEYS: [&str; 5] = ["rules", "messages", "message_expressions", "not_before", "max_ttl"];

#[derive(Default, PartialEq)]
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

#[derive(Default, PartialEq)]
pub(super) struct Rule {
    pub(super) condition: Expression,
    pub(super) message: String,
    /// It computes the message.
    pub(super) computed: Expression,
}

impl Rule {
    fn is_empty(&self) -> bool {
        self.condition.source.is_empty()
            && self.message.is_empty()
            && self.computed.source.is_empty()
    }
}

/// One of the lists that a binding stores its rules in.
type Column = fn(&Rule) -> &String;

pub(super) struct Rules {
    pub(super) list: Vec<Rule>,
    pub(super) not_before: Expression,
    pub(super) max_ttl: Expression,
}

impl Rules {
    /// Absent if the binding has other settings: an admin can upload any policy under that name.
    pub(super) fn of(bound: &api::BindingRevision) -> Option<Self> {
        let has_only_rules = bound.settings.keys().all(|key| KEYS.contains(&key.as_str()));
        (bound.policy == POLICY && has_only_rules).then(|| Self::stored(&bound.settings))
    }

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

    /// Empty rows are dropped, so that the form numbers the rules as the policy does.
    pub(super) fn typed(cx: &Context<'_>) -> Self {
        // Two merged edits can have more rules than the policy takes. None may vanish unseen.
        let rows = (1..=2 * RULES_MAX).map(|number| Rule {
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

    /// Gives each expression the mistakes that the API's refusal names in it.
    pub(super) fn mark(&mut self, failure: &Failure) {
        for (at, Rule { condition, computed, .. }) in self.list.iter_mut().enumerate() {
            for (key, written) in [("rules", condition), ("message_expressions", computed)] {
                let prefix = format!("`{key}`: rule {}, ", at + 1);
                written.mistakes = Mistake::find(&failure.detail, &prefix, &written.source);
            }
        }
        for (key, written) in [("not_before", &mut self.not_before), ("max_ttl", &mut self.max_ttl)]
        {
            written.mistakes =
                Mistake::find(&failure.detail, &format!("`{key}`: "), &written.source);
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
