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
            let check = async {
                check_scope(cx, &rule.pattern)?;
                replay(cx, &subject, &rule).await
            };
            report = cx.run_if_posted(check).await;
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

/// Refuses a pattern that the visitor could not save. The API would back-test it without an error,
/// on only the requests in the visitor's scope.
fn check_scope(cx: &Context<'_>, pattern: &str) -> Block<()> {
    let scopes = cx.who.as_ref().map(|caller| caller.scopes.as_slice()).unwrap_or_default();
    let covers = |scope: &String| {
        scope == pattern || (scope.ends_with('/') && pattern.starts_with(scope.as_str()))
    };
    if pattern.is_empty() || scopes.is_empty() || scopes.iter().any(covers) {
        return Ok(());
    }
    let detail = format!(
        "`pattern` is `{pattern:.64}`, which reaches outside your scope, `{}`.",
        scopes.join("`, `")
    );
    Err(Failure::invalid("pattern", detail))
}
