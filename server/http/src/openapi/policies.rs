//! OpenAPI entries for policies and their bindings.

use super::entry::{Entry, Parameter, Revision, Tag, Where};
use super::parameters::{cursor, if_match, if_none_match, limit, reason};
use leasehold_wire::{self as wire, Code, schema};
use schemars::SchemaGenerator;
use serde_json::json;

/// From a route that calls a policy.
const CALL: [(u16, Code); 2] = [(422, Code::InvalidPolicy), (503, Code::PolicyUnavailable)];

pub(super) fn entries() -> Vec<Entry> {
    let upload = change(
        "upload-policy",
        "Upload a version of a policy",
        "The body is a component, or a core module that carries its component type: at most 1 \
         MiB, or 32 MiB with `--large-policies`. The same bytes again give the same version. It \
         judges nothing until it is bound. A refusal names the failed check in `reason`.",
    );
    vec![
        list("policies", "List policies").gives::<wire::Page<'static, wire::Policy>>(),
        one("policy", "Get a policy", "Its versions, and their state on each node.")
            .gives::<wire::Policy>(),
        Entry { request: Some(|_| json!({ "type": "string", "format": "binary" })), ..upload }
            .gives::<wire::PolicyUploaded>()
            .fails(CALL),
        change("delete-policy", "Delete a version of a policy", "Not while a binding uses it.")
            .with(version())
            .gives::<wire::PolicyDeleted>(),
        one("test-policy", "Test a policy", "Nothing is locked or recorded.")
            .with(version())
            .takes::<wire::TestPolicy>()
            .gives::<wire::PolicyTested>()
            .fails(CALL),
        one(
            "backtest-policy",
            "Back-test a policy",
            "Shows which of the leader's recent verdicts it would have changed.",
        )
        .with(version())
        .may_take::<wire::Backtest>()
        .gives::<wire::Backtested>()
        .fails([(409, Code::Conflict)])
        .fails(CALL),
    ]
}

pub(super) fn binding_entries() -> Vec<Entry> {
    let conditional = |name, summary, description| {
        change(name, summary, description)
            .with(if_match())
            .fails([(412, Code::PreconditionFailed), (428, Code::PreconditionRequired)])
    };
    let tagged = |entry: Entry| {
        entry.gives::<wire::Binding>().header("ETag", true, "The revision of the binding.")
    };
    vec![
        list("bindings", "List bindings").gives::<wire::Page<'static, wire::Binding>>(),
        tagged(one("binding", "Get a binding", "With its earlier revisions.")),
        tagged(conditional(
            "set-binding",
            "Bind a policy to resources",
            "The policy checks the settings first. The change applies to the next request.",
        ))
        .with(if_none_match())
        .takes::<wire::SetBinding>()
        .fails(CALL),
        conditional("delete-binding", "Delete a binding", "Its earlier revisions go with it.")
            .gives::<wire::BindingDeleted>(),
        tagged(conditional(
            "rollback-binding",
            "Roll back a binding",
            "One write that runs no policy, so it also works while the current one fails.",
        ))
        .may_take::<wire::Rollback>(),
    ]
}

fn list(name: &'static str, summary: &'static str) -> Entry {
    Entry::new(name, Tag::Policies, summary, "In the order of their names.")
        .query([limit(), cursor()])
        .revised(Revision::Always)
}

/// A route with a `{name}`.
fn one(name: &'static str, summary: &'static str, description: &'static str) -> Entry {
    let schema = schema::policy_name(&mut SchemaGenerator::default()).to_value();
    Entry::new(name, Tag::Policies, summary, description)
        .with(Parameter::new(Where::Path, "name", "Its name.", schema))
        .revised(Revision::Always)
        .fails([(404, Code::NotFound)])
}

fn change(name: &'static str, summary: &'static str, description: &'static str) -> Entry {
    one(name, summary, description)
        .query([reason("Why, for the audit.")])
        .fails([(409, Code::Conflict), (429, Code::Shed)])
}

fn version() -> Parameter {
    let schema = schema::serial(&mut SchemaGenerator::default()).to_value();
    Parameter::new(Where::Path, "version", "Which version.", schema)
}
