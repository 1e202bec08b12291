//! Declares the routes of credentials, sessions and the caller's identity.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit. [`Mark`] explains the other properties.

use super::parameters::{cursor, limit, reason};
use crate::app::Row;
use crate::handlers::{access, credentials};
use crate::router::{Class, Mark, Parameter, Route, Where};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};
use schemars::SchemaGenerator;
use serde_json::{Value, json};

/// The schema of a credential's id, which is spelt like the name of a policy. It excludes `lhs_`,
/// the prefix of secrets, because a secret in the place of an id is refused.
fn credential_id() -> Value {
    let mut id = api::schema::policy_name(&mut SchemaGenerator::default()).to_value();
    id["not"] = json!({ "pattern": "^lhs_" });
    id
}

pub(super) fn rows() -> Vec<Row> {
    let id = Parameter::new(Where::Path, "id", "The id of the credential.", credential_id());
    let person = Parameter::new(
        Where::Query,
        "principal",
        "The principal to sign out, such as `sso:lead@example.com`.",
        json!({ "type": "string" }),
    );
    vec![
        Route::new("GET /v1/whoami", "whoami", Permission::Read, Class::Read)
            .here()
            .scoped()
            .mark(Mark::Diagnosis)
            .about(
                "Identify the caller",
                "Returns the principal, role and scope that this node gives the caller.",
            )
            .gives::<api::Caller>()
            .to(access::whoami),
        Route::new("GET /v1/credentials", "credentials", Permission::Administer, Class::Read)
            .mark(Mark::Paged)
            .about(
                "List credentials",
                "Lists the credentials without their secrets: the service stores only their \
                 hashes.",
            )
            .with([limit(), cursor()])
            .gives::<api::Page<'_, api::Credential>>()
            .to(credentials::list),
        Route::new(
            "POST /v1/credentials",
            "create-credential",
            Permission::Administer,
            Class::Release,
        )
        .mark(Mark::NotWhileDraining)
        .about(
            "Create a credential",
            "Creates or replaces a credential. A new secret is shown only once, in this response. \
             A replacement without `expires_in_ms` keeps the old expiry. The action is audited.",
        )
        .with([Parameter::new(
            Where::Header,
            "Idempotency-Key",
            "A unique value. While the credential exists, a repeat with this value creates no other.",
            json!({ "type": "string" }),
        )])
        .takes::<api::CreateCredential>()
        .gives::<api::CredentialCreated>()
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
            "Revokes a credential, and ends its waits, watches and sessions. Its principal's \
             grants run to their deadlines. The action is audited.",
        )
        .with([id, reason("The reason, for the audit log.")])
        .gives::<api::CredentialRevoked>()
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
            "Stop enforcing authentication cluster-wide",
            "Lets each member follow its own `--auth` again. The action is audited.",
        )
        .takes::<api::Reopen<'_>>()
        .gives::<api::ClusterAccess>()
        .fails([(409, Code::Conflict)])
        .to(access::reopen),
        Route::new("DELETE /v1/sessions", "end-sessions", Permission::Administer, Class::Release)
            .mark(Mark::NotWhileDraining)
            .about(
                "Sign a person out",
                "Ends the sessions of a principal that signed in through a JWT claim rule. The \
                 action is audited.",
            )
            .with([person.required(), reason("The reason, for the audit log.")])
            .gives::<api::Empty>()
            .fails([(404, Code::NotFound), (409, Code::Conflict)])
            .to(access::end_sessions),
        Route::new("GET /v1/access", "access", Permission::Operate, Class::Read)
            .here()
            .about(
                "List denials, and clients without a credential or TLS",
                "Returns the denied and unsecured requests of the last hour by source address, \
                 from the memory of all nodes.",
            )
            .gives::<api::Access>()
            .to(access::visitors),
        Route::new("POST /v1/sign-in", "sign-in", Permission::Read, Class::Read)
            .here()
            .scoped()
            .mark(Mark::Diagnosis)
            .about(
                "Begin a session",
                "Sets the cookie that the dashboard's pages use. The API does not accept cookies.",
            )
            .gives::<api::Caller>()
            .to(access::sign_in),
        Route::new("POST /v1/sign-out", "sign-out", Permission::Read, Class::Release)
            .revised(false)
            .scoped()
            .about(
                "End the sessions",
                "Ends all sessions of the caller's credential, on every node.",
            )
            .gives::<api::Caller>()
            .fails([(409, Code::Conflict)])
            .to(access::sign_out),
    ]
}
