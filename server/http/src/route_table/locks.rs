//! Declares the routes that acquire, renew, release and inspect locks.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. `scoped()` admits callers whose credential is limited to
//! some resources, and obliges the handler to enforce that limit. [`Mark`] explains the other
//! properties.

use super::parameters::{
    client_filter, client_id, consistency, cursor, domain, idempotency_key, limit, name_part,
    outcome_headers, prefix, query, resource, words,
};
use crate::app::Row;
use crate::handlers::{acquire, batch, cancel_wait, fence, locks, release, renew, why, withdraw};
use crate::request::ignored;
use crate::router::{Class, Mark, Route};
use leasehold_access::Permission;
use leasehold_wire::api::schema::{self, REQUEST_ID_MAX};
use leasehold_wire::api::{self, Code};

pub(super) fn rows() -> Vec<Row> {
    vec![
        Route::new("POST /v1/acquire-lock", "acquire-lock", Permission::Lock, Class::Acquire)
            .scoped()
            .mark(Mark::Grants)
            .about(
                "Acquire a lock",
                "Acquires a lock and returns its fencing token. The request tries once, or waits \
                 in the queue for up to `wait_ms`. Either `ttl_ms` opens a lease for this grant \
                 alone, or `lease_id` attaches it to one that is open. With a `request_id` the \
                 request can be repeated: it gets the same grant, never a second one.\n\nProxies \
                 cut a silent request, often after 50 or 60 seconds. Wait in parts: send a \
                 `wait_ms` of at most 25000 with a `request_id` and `keep_place`, and repeat the \
                 request at once after each `wait_timeout`. It keeps its position in the queue. A \
                 request that visibly came through a proxy waits for at most 58 seconds.\n\nWith \
                 `job`, the grant is a run of a scheduled job. A request that does not wait gets \
                 `held` with the reason `already_ran` if it would repeat a run.\n\nUnder \
                 overload it is refused at once, with `overloaded` or `shed` and a `Retry-After`; \
                 nothing was done then.",
            )
            .with([idempotency_key()])
            .takes::<api::Acquire<'_>>()
            .gives::<api::Grant<'_>>()
            .header(
                "Fencing-Token",
                false,
                "The fencing token to pass to storage. Only an exclusive grant has this header.",
            )
            .fails([
                (403, Code::PolicyDenied),
                (404, Code::NotFound),
                (409, Code::Held),
                (409, Code::WaitTimeout),
                (409, Code::WouldDeadlock),
                (409, Code::Conflict),
                (410, Code::GrantEnded),
                (410, Code::LeaseEnded),
                (422, Code::RequestIdReused),
                (429, Code::Shed),
                (503, Code::PolicyUnavailable),
            ])
            .to(acquire::post),
        Route::new("POST /v1/renew-lock", "renew-lock", Permission::Lock, Class::Renew)
            .scoped()
            .about("Renew a lock", "Extends the grant's lease to a full time to live from now.")
            .takes::<api::Renew<'_>>()
            .gives::<api::Renewed<'_>>()
            .fails([
                (403, Code::PolicyDenied),
                (409, Code::NotHolder),
                (409, Code::Conflict),
                (410, Code::GrantEnded),
                (429, Code::Shed),
            ])
            .to(renew::post),
        Route::new("POST /v1/release-lock", "release-lock", Permission::Lock, Class::Release)
            .scoped()
            .about(
                "Release a lock",
                "Releases a grant, so that the next waiter can get the lock. A retry is safe, and \
                 reports the earlier release.",
            )
            .with(outcome_headers())
            .takes::<api::Release<'_>>()
            .gives::<api::Released>()
            .fails([(409, Code::NotHolder), (410, Code::GrantEnded)])
            .to(release::post),
        Route::new("POST /v1/cancel-wait", "cancel-wait", Permission::Lock, Class::Release)
            .scoped()
            .about(
                "Cancel a wait",
                "Removes an acquire that was sent with a `request_id` from the lock's queue.",
            )
            .takes::<api::CancelWait<'_>>()
            .gives::<api::WaitCancelled>()
            .fails([(404, Code::NotFound), (409, Code::Conflict), (410, Code::GrantEnded)])
            .to(cancel_wait::post),
        Route::new("POST /v1/withdraw", "withdraw", Permission::Lock, Class::Release)
            .scoped()
            .about(
                "Withdraw an acquire request",
                "Cleans up after an acquire whose outcome is unknown. A request that waits leaves \
                 the queue, its grant ends as `passed_on`, and a copy that arrives later gets \
                 `grant_ended`. A repeat is safe. Never send it once the application has the \
                 grant: the lock passes on at once, and a job can run again.",
            )
            .takes::<api::Withdraw<'_>>()
            .gives::<api::Withdrawn>()
            .fails([(404, Code::NotFound), (422, Code::RequestIdReused)])
            .to(withdraw::post),
        Route::new("POST /v1/batch", "batch", Permission::Lock, Class::Acquire)
            .scoped()
            .mark(Mark::ClassByContent)
            .mark(Mark::Grants)
            .about(
                "Run a batch",
                "Runs acquires, renewals and releases in order, without waiting for locks. Each \
                 has its own result. If any operation is invalid, none is run. With \
                 `independent`, each is served as if it had come alone.",
            )
            .takes_bulk::<api::Batch<'_>>()
            .gives::<api::BatchResults<'_>>()
            .to(batch::post),
        Route::new("GET /v1/lock", "lock", Permission::Read, Class::Read)
            .scoped()
            .about("Get a lock", "Returns the lock's holders and waiters.")
            .with([resource("The name of the lock.").required(), consistency()])
            .gives::<api::Lock<'_>>()
            .to(locks::one),
        Route::new("GET /v1/lock/why", "why", Permission::Read, Class::Read)
            .scoped()
            .about(
                "Explain a wait",
                "Says whether a client holds a lock or waits for it, and what blocks it. Name the \
                 client, the request, or both.",
            )
            .with([
                resource("The name of the lock.").required(),
                client_id(
                    "The id of the client to explain. Required unless `request_id` is given.",
                ),
                query(
                    "request_id",
                    "The id of the acquire request to explain.",
                    schema::name(REQUEST_ID_MAX).to_value(),
                ),
            ])
            .gives::<api::Why<'_>>()
            .to(why::get),
        Route::new("GET /v1/locks", "locks", Permission::Read, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .warns(ignored::prefix_outside_domain)
            .about("List locks", "Lists the locks that are held or waited for, sorted by name.")
            .with([
                prefix("A prefix that the lock's name must start with."),
                domain("The domain to filter by: the part of a lock's name before the first `/`."),
                client_filter(),
                words(
                    "state",
                    "The state to filter by: `held` locks have a holder, and `contended` locks \
                     have waiters. With `awaited`, the client in `client_id`, if any, must be one \
                     of the waiters.",
                    &["held", "contended", "awaited"],
                ),
                words(
                    "kind",
                    "The kind to filter by: `election` for locks held by an elected leader, or \
                     `lock` for all others, including semaphores.",
                    &["election", "lock"],
                ),
                name_part(
                    "search",
                    "Text that the lock's name must contain, ignoring case. Unlike `prefix`, it \
                     may have to read every name.",
                ),
                words(
                    "sort",
                    "The sort order, by default `name`. `waiters`: the longest queue first; \
                     `waiting`: the oldest waiter first; `oldest`: the longest held first; \
                     `newest`: the latest grant first. A lock that changes its place meanwhile may \
                     be missed or repeated.",
                    &["name", "waiters", "waiting", "oldest", "newest"],
                ),
                limit(),
                cursor(),
                consistency(),
            ])
            .gives::<api::Page<'_, api::LockSummary<'_>>>()
            .to(locks::list),
        Route::new("POST /v1/fence/check", "fence-check", Permission::Read, Class::Read)
            .scoped()
            .about(
                "Check a token",
                "Checks whether a fencing token is current, for storage that cannot remember the \
                 highest token that it saw. This is weaker than a check inside the write itself: \
                 between the answer and the write the grant may end.",
            )
            .takes::<api::FenceCheck<'_>>()
            .gives::<api::FenceChecked>()
            .to(fence::check),
    ]
}
