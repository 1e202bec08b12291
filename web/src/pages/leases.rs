//! The list of leases, and the form with which an operator revokes one. A *lease* is the time to
//! live that keeps one or more locks held, so revoking it ends all its grants.

use super::prelude::*;

/// How many of a lease's grants, and how many of its waits, the confirmation form lists.
const LOCKS_SHOWN: usize = 20;

#[derive(Template)]
#[template(path = "locks/leases.html")]
struct Leases<'a> {
    cx: &'a Context<'a>,
    leases: Block<List<api::Lease<'a>>>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    cx.page(Leases { cx, leases: cx.get("/v1/leases").copy_fields(&["client_id"]).list().await })
}

#[derive(Template)]
#[template(path = "locks/revoke.html")]
struct Revoke<'a> {
    cx: &'a Context<'a>,
    lease: Block<api::Lease<'a>>,
    /// Whether the lease may still exist.
    revocable: bool,
}

pub(super) async fn revoke(cx: &Context<'_>) -> Reply {
    let path = format!("/v1/leases/{}", segment(cx.required("lease_id")?));
    // Without a reason the API would end the lease as its owner, with no audit record.
    let action = async {
        let call = cx.delete(&path).query("reason", cx.required("reason")?);
        // The form has told the operator that the locks pass on at once.
        call.query("now", true).send::<api::LeaseEnded>().await
    };
    if cx.run_if_posted(action).await.is_some() {
        return cx.done(link("leases"), Notice::Revoked);
    }
    if cx.found_it_gone() {
        return cx.done(link("leases"), Notice::LeaseGone);
    }
    let lease = cx.get(&path).send().await;
    // With these statuses the id is invalid or the lease is gone. After any other failure, such as
    // a missing leader, the lease may still exist.
    let revocable = !matches!(lease, Err(Failure { status: 400 | 404 | 405 | 410, .. }));
    cx.page(Revoke { cx, lease, revocable })
}
