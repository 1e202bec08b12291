//! Declares the routes of policies, and of the bindings that apply them to resources. A policy is a
//! Wasm program that decides whether a request for a lock is allowed.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit. [`Mark`] explains the other properties.

use super::parameters::{binary, cursor, if_match, if_none_match, limit, reason};
use crate::app::Row;
use crate::handlers::{bindings, policies};
use crate::router::{Body, Class, Gives, Mark, Parameter, Route, Where};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code, schema};
use schemars::SchemaGenerator;

/// The errors of a route that compiles or runs a policy.
const CALL: [(u16, Code); 2] = [(422, Code::InvalidPolicy), (503, Code::PolicyUnavailable)];

pub(super) fn rows() -> Vec<Row> {
    let test_route = |line, name| {
        one(line, name, Permission::Operate, Class::Read)
            .scoped()
            .mark(Mark::NotWhileDraining)
            .with([version()])
            .fails(CALL)
    };
    // A route that changes a binding. Unlike a change of a policy, it needs only an operator.
    let rebind = |line, name| {
        Route { permission: Permission::Operate, ..change(line, name, Class::Release) }
            .scoped()
            .mark(Mark::NotWhileDraining)
            .with([if_match()])
            .fails([(412, Code::PreconditionFailed), (428, Code::PreconditionRequired)])
    };
    // A route that returns a binding, with its revision as the `ETag`.
    let tagged = |route: Route| {
        route.gives::<api::Binding>().header("ETag", true, "The revision of the binding.")
    };
    vec![
        list("GET /v1/policies", "policies", "List policies")
            .gives::<api::Page<'_, api::Policy>>()
            .to(policies::list),
        list(
            "GET /v1/ready-policies",
            "ready-policies",
            "List the built-in policies that are not stored yet",
        )
        .gives::<api::Page<'_, api::Policy>>()
        .to(policies::list_builtin),
        one("GET /v1/policies/{name}", "policy", Permission::Read, Class::Read)
            .scoped()
            .about(
                "Get a policy",
                "Returns a policy's versions, and their state on each node. A built-in policy can \
                 be read, tested and bound without an upload.",
            )
            .gives::<api::Policy>()
            .to(policies::get),
        change("POST /v1/policies/{name}/versions", "upload-policy", Class::Acquire)
            .about(
                "Upload a version of a policy",
                "Stores a new version of a policy. The body is a Wasm component, or a core module \
                 with the exports of the policy's WIT world: at most 1 MiB, or 32 MiB with \
                 `--large-policies`. The same bytes again give the same version. It has no effect \
                 until it is bound. A refusal names the failed check in `reason`.",
            )
            .takes_as(Body::Wasm, binary)
            .gives::<api::PolicyUploaded>()
            .fails(CALL)
            .to(policies::upload),
        Route::new(
            "POST /v1/policies",
            "upload-named-policy",
            Permission::Administer,
            Class::Acquire,
        )
        .about(
            "Upload a policy under its own name",
            "Stores a new version of a policy, under the name that the policy's `describe` \
                 gives.",
        )
        .with([reason("The reason, for the audit log.")])
        .takes_as(Body::Wasm, binary)
        .gives::<api::PolicyUploaded>()
        .fails([(409, Code::Conflict), (429, Code::Shed)])
        .fails(CALL)
        .to(policies::upload_as_declared),
        one(
            "GET /v1/policies/{name}/versions/{version}",
            "download-policy",
            Permission::Operate,
            Class::Read,
        )
        .here()
        .revised(true)
        .mark(Mark::Paged)
        .about("Download a version of a policy", "Returns the Wasm file as it was uploaded.")
        .with([version()])
        .gives_as(Gives::File, binary)
        .to(policies::download),
        change("DELETE /v1/policies/{name}/versions/{version}", "delete-policy", Class::Acquire)
            .about(
                "Delete a version of a policy",
                "Deletes a policy version, unless a binding uses it.",
            )
            .with([version()])
            .gives::<api::PolicyDeleted>()
            .to(policies::delete),
        test_route("POST /v1/policies/{name}/versions/{version}/test", "test-policy")
            .about(
                "Test a policy",
                "Runs a policy version on a sample request. Nothing is locked or recorded.",
            )
            .takes::<api::TestPolicy>()
            .gives::<api::PolicyTested>()
            .to(policies::test),
        test_route("POST /v1/policies/{name}/versions/{version}/backtest", "backtest-policy")
            .about(
                "Back-test a policy",
                "Replays the leader's recent requests against a policy version, and shows which \
                 verdicts would change.",
            )
            .may_take::<api::Backtest>()
            .gives::<api::Backtested>()
            .fails([(409, Code::Conflict)])
            .to(policies::backtest),
        list("GET /v1/bindings", "bindings", "List bindings")
            .gives::<api::Page<'_, api::Binding>>()
            .to(bindings::list),
        tagged(one("GET /v1/bindings/{name}", "binding", Permission::Read, Class::Read))
            .scoped()
            .about(
                "Get a binding",
                "Returns a binding, its earlier revisions and the clients that it has refused.",
            )
            .to(bindings::get),
        tagged(rebind("PUT /v1/bindings/{name}", "set-binding"))
            .about(
                "Bind a policy to resources",
                "Creates or replaces a binding. The policy checks the settings first. The change \
                 applies to the next request, and to those that wait.",
            )
            .with([if_none_match()])
            .takes::<api::SetBinding>()
            .fails(CALL)
            .to(bindings::put),
        rebind("DELETE /v1/bindings/{name}", "delete-binding")
            .about("Delete a binding", "Deletes a binding and all its revisions.")
            .gives::<api::BindingDeleted>()
            .to(bindings::delete),
        tagged(rebind("POST /v1/bindings/{name}/rollback", "rollback-binding"))
            .about(
                "Roll back a binding",
                "Restores an earlier revision of a binding with its rank, or with the caller's if \
                 that is lower. It runs no policy, so it also works while the current policy fails.",
            )
            .may_take::<api::Rollback>()
            .to(bindings::rollback),
    ]
}

/// A route that returns a page of a list.
fn list(line: &'static str, name: &'static str, summary: &'static str) -> Route {
    Route::new(line, name, Permission::Read, Class::Read)
        .scoped()
        .mark(Mark::Paged)
        .about(summary, "Returns one page of the list, sorted by name.")
        .with([limit(), cursor()])
}

/// A route whose path has the `{name}` of a policy or a binding.
fn one(line: &'static str, name: &'static str, permission: Permission, class: Class) -> Route {
    let schema = schema::policy_name(&mut SchemaGenerator::default()).to_value();
    Route::new(line, name, permission, class)
        .with([Parameter::new(Where::Path, "name", "The name of the policy or binding.", schema)])
        .fails([(404, Code::NotFound)])
}

/// A route on which an admin changes a named policy or binding, with a reason for the audit log.
fn change(line: &'static str, name: &'static str, class: Class) -> Route {
    one(line, name, Permission::Administer, class)
        .with([reason("The reason, for the audit log.")])
        .fails([(409, Code::Conflict), (429, Code::Shed)])
}

fn version() -> Parameter {
    let schema = schema::serial(&mut SchemaGenerator::default()).to_value();
    Parameter::new(Where::Path, "version", "The version number of the policy.", schema)
}
