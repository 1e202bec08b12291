//! Declares the routes of leases, with which a client renews many locks in one request.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. `scoped()` admits callers whose credential is limited to
//! some resources, and obliges the handler to enforce that limit. [`Mark`] explains the other
//! properties.

use super::parameters::{
    client_filter, client_id, consistency, cursor, lease_id, limit, query, reason,
};
use crate::app::Row;
use crate::handlers::leases;
use crate::router::{Class, Mark, Route};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};
use serde_json::json;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Route::new("POST /v1/leases", "open-lease", Permission::Lock, Class::Acquire)
            .scoped()
            .about(
                "Open a lease",
                "Opens a lease that acquires can name in `lease_id`. One keep-alive then renews \
                 all their grants.",
            )
            .takes::<api::OpenLease<'_>>()
            .gives::<api::LeaseOpened<'_>>()
            .fails([(429, Code::Shed)])
            .to(leases::open),
        Route::new("POST /v1/leases/{id}/keep-alive", "keep-alive", Permission::Lock, Class::Renew)
            .scoped()
            .about("Renew a lease", "Renews a lease and its grants. The body is optional.")
            .with([lease_id()])
            .may_take::<api::KeepAlive<'_>>()
            .gives::<api::KeptAlive<'_>>()
            .fails([
                (403, Code::PolicyDenied),
                (404, Code::NotFound),
                (409, Code::Conflict),
                (410, Code::LeaseEnded),
                (429, Code::Shed),
            ])
            .to(leases::keep_alive),
        Route::new("POST /v1/leases/keep-alive", "keep-alive-many", Permission::Lock, Class::Renew)
            .scoped()
            .about(
                "Renew many leases",
                "Renews several leases. Each has its own result, in the order of the request.",
            )
            .takes_bulk::<api::KeepAliveMany<'_>>()
            .gives::<api::KeptAliveMany<'_>>()
            .to(leases::keep_alive_many),
        Route::new("GET /v1/leases/{id}", "lease", Permission::Lock, Class::Read)
            .scoped()
            .about("Get a lease", "Returns a lease, its grants and the locks that it waits for.")
            .with([lease_id()])
            .gives::<api::Lease<'_>>()
            .fails([(404, Code::NotFound), (410, Code::LeaseEnded)])
            .to(leases::get),
        Route::new("GET /v1/leases", "leases", Permission::Operate, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about("List leases", "Lists the leases of all clients, for operators.")
            .with([client_filter(), limit(), cursor(), consistency()])
            .gives::<api::Page<'_, api::Lease<'_>>>()
            .to(leases::list),
        Route::new("DELETE /v1/leases/{id}", "end-lease", Permission::Lock, Class::Release)
            .scoped()
            .about("End a lease", "Releases all its grants and cancels all its waits.")
            .with([
                lease_id(),
                client_id("The client id. If given, it must match the lease's."),
                reason(
                    "The reason, for the audit log. With it and `now`, an operator can revoke \
                     another client's lease.",
                ),
                query(
                    "now",
                    "Must be `true` if `reason` is given. It confirms that the locks pass on at \
                     once, although their holder may still be working.",
                    json!({ "type": "boolean" }),
                ),
            ])
            .gives::<api::LeaseEnded>()
            .fails([(404, Code::NotFound), (410, Code::LeaseEnded)])
            .to(leases::end),
    ]
}
