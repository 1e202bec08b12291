//! The routes of credentials and sessions.

use super::parameters::{cursor, limit, reason};
use crate::app::Row;
use crate::caller::Permission;
use crate::handlers::{access, closed, credentials};
use crate::route::{Class, Mark, Parameter, Route, Where};
use leasehold_wire::{self as wire, Code};
use schemars::SchemaGenerator;
use serde_json::{Value, json};

/// An id is spelt like the name of a policy. A secret in its place is refused.
fn credential_id() -> Value {
    let mut id = wire::schema::policy_name(&mut SchemaGenerator::default()).to_value();
    id["not"] = json!({ "pattern": "^lhs_" });
    id
}

pub(super) fn rows() -> Vec<Row> {
    let id = Parameter::new(Where::Path, "id", "The id of the credential.", credential_id());
    let person = Parameter::new(
        Where::Query,
        "principal",
        "Such as `sso:lead@example.com`.",
        json!({ "type": "string" }),
    );
    vec![
        Route::new("GET /v1/whoami", "whoami", Permission::Read, Class::Read)
            .here()
            .scoped()
            .mark(Mark::Diagnosis)
            .about("Who am I", "The principal, role and scope that this node gives the caller.")
            .gives::<wire::WithRule<wire::Caller>>()
            .to(access::whoami),
        Route::new("GET /v1/credentials", "credentials", Permission::Administer, Class::Read)
            .mark(Mark::Paged)
            .about("List credentials", "Without their secrets, which the service does not have.")
            .with([limit(), cursor()])
            .gives::<wire::Page<'_, wire::WithRule<wire::Credential>>>()
            .to(credentials::list),
        Route::new(
            "POST /v1/credentials",
            "create-credential",
            Permission::Administer,
            Class::Release,
        )
        .mark(Mark::NotWhileDraining)
        .about("Create a credential", "A new secret is in this answer alone. Goes into the audit.")
        .takes::<wire::CredentialRequest>()
        .gives::<wire::WithRule<wire::CredentialCreated>>()
        .fails([(404, Code::NotFound), (409, Code::Conflict)])
        .to(credentials::create),
        Route::new(
            "DELETE /v1/credentials/{id}",
            "revoke-credential",
            Permission::Administer,
            Class::Release,
        )
        .mark(Mark::NotWhileDraining)
        .about(
            "Revoke a credential",
            "Its waits, watches and sessions end. Its principal's grants run to their deadlines. \
                 Goes into the audit.",
        )
        .with([id, reason("Why, for the audit.")])
        .gives::<wire::CredentialRevoked>()
        .fails([(404, Code::NotFound), (409, Code::Conflict)])
        .to(credentials::revoke),
        Route::new(
            "POST /v1/cluster/reopen",
            "reopen-cluster",
            Permission::Administer,
            Class::Release,
        )
        .mark(Mark::NotWhileDraining)
        .about(
            "Reopen a closed cluster",
            "Each member's own `--auth` counts again. Goes into the audit.",
        )
        .takes::<wire::Reopen<'_>>()
        .gives::<wire::ClusterAccess>()
        .fails([(409, Code::Conflict)])
        .to(closed::reopen),
        Route::new("DELETE /v1/sessions", "end-sessions", Permission::Administer, Class::Release)
            .mark(Mark::NotWhileDraining)
            .about(
                "Sign a person out",
                "Ends the sessions that a principal has under rules. Goes into the audit.",
            )
            .with([person.required(), reason("Why, for the audit.")])
            .gives::<wire::Empty>()
            .fails([(404, Code::NotFound), (409, Code::Conflict)])
            .to(access::end_sessions),
        Route::new("GET /v1/access", "access", Permission::Operate, Class::Read)
            .here()
            .about("Denials and stragglers", "Summed by source, from the memory of all nodes.")
            .gives::<wire::Access>()
            .to(access::visitors),
        Route::new("POST /v1/sign-in", "sign-in", Permission::Read, Class::Read)
            .here()
            .scoped()
            .mark(Mark::Diagnosis)
            .about(
                "Begin a session",
                "Sets the cookie that the dashboard's pages take. The API takes none.",
            )
            .gives::<wire::WithRule<wire::Caller>>()
            .to(access::sign_in),
        Route::new("POST /v1/sign-out", "sign-out", Permission::Read, Class::Release)
            .revised(false)
            .scoped()
            .about("End the sessions", "All that the caller's credential has begun, on every node.")
            .gives::<wire::WithRule<wire::Caller>>()
            .fails([(409, Code::Conflict)])
            .to(access::sign_out),
    ]
}
