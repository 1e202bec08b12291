//! The editor for rules in the expression language CEL, which the built-in policy `cel` evaluates.
//!
//! Its form has two buttons. "Check rules" (the field `check`) runs the rules on the requests that
//! the service has recorded, and shows whom they would have refused. "Save" stores them as the
//! settings of a *binding*, which applies the policy to the locks that match a pattern. If the API
//! finds mistakes in an expression, the editor marks them.

use super::changes::save;
use super::rules::{POLICY, Rules};
use super::subject::Subject;
use super::testing::replay;
use crate::pages::prelude::*;

#[derive(Template)]
#[template(path = "policies/editor.html")]
struct Editor<'a> {
    cx: &'a Context<'a>,
    /// The binding that is edited, and the version of the policy.
    subject: Subject,
    rules: Rules,
    /// The result of "Check rules".
    report: Option<api::Backtested>,
}

pub(crate) async fn editor(cx: &Context<'_>) -> Reply {
    let subject = Subject::read_or(cx, Some(POLICY)).await?;
    let mut rules =
        if cx.is_post() { Rules::typed(cx) } else { Rules::stored(&subject.rule.settings) };
    let mut report = None;
    let typed = async { subject.typed(cx, rules.applied_to(subject.rule.settings.clone())?) };
    if let Some(rule) = subject.run_if_posted(cx, typed).await {
        if cx.has_any(&["check"]) {
            report = cx.run_if_posted(replay(cx, &subject, &rule)).await;
        } else if let Some(name) = cx.run_if_posted(save(cx, &rule)).await {
            return cx.done(link("binding").with("name", name), Notice::Bound);
        }
    }
    if let Some(failure) = cx.failure() {
        rules.mark(failure);
    }
    rules.add_empty_row();
    cx.page(Editor { cx, subject, rules, report })
}
