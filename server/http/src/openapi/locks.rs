//! OpenAPI entries for locks.

use super::entry::{Entry, Revision, Tag};
use super::parameters::{
    client_filter, client_id, consistency, cursor, domain, idempotency_key, limit, name_part,
    prefix, resource, words,
};
use leasehold_wire::schema::{self, REQUEST_ID_MAX};
use leasehold_wire::{self as wire, Code};

pub(super) fn entries() -> Vec<Entry> {
    vec![
        Entry::new(
            "acquire-lock",
            Tag::Locks,
            "Acquire a lock",
            "Tries once, or stands in line for up to `wait_ms`. Either `ttl_ms` opens a lease \
             for this grant alone, or `lease_id` attaches it to one that is open. With a \
             `request_id` the request can be repeated: it gets the same grant, never a second \
             one.\n\n\
             Proxies cut a silent request, often after 50 or 60 seconds. Wait in parts: send a \
             `wait_ms` of at most 25000 with a `request_id` and `keep_place`, and repeat the \
             request at once after each `wait_timeout`. It keeps its place in line. A request \
             that visibly came through a proxy waits for at most 58 seconds.",
        )
        .with(idempotency_key())
        .takes::<wire::Acquire<'static>>()
        .gives::<wire::Grant<'static>>()
        .revised(Revision::Always)
        .header(
            "Fencing-Token",
            false,
            "The token, for storage, where the grant is exclusive. A shared grant fences \
             nothing.",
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
        ]),
        Entry::new(
            "renew-lock",
            Tag::Locks,
            "Renew a lock",
            "Moves the end of the grant's lease to a full time to live from now.",
        )
        .takes::<wire::Renew<'static>>()
        .gives::<wire::Renewed<'static>>()
        .revised(Revision::Always)
        .fails([
            (403, Code::PolicyDenied),
            (409, Code::NotHolder),
            (409, Code::Conflict),
            (410, Code::GrantEnded),
            (429, Code::Shed),
        ]),
        Entry::new(
            "release-lock",
            Tag::Locks,
            "Release a lock",
            "May be repeated: whoever gave it back before is told so.",
        )
        .takes::<wire::Release<'static>>()
        .gives::<wire::Released>()
        .revised(Revision::Always)
        .fails([(409, Code::NotHolder), (410, Code::GrantEnded)]),
        Entry::new(
            "cancel-wait",
            Tag::Locks,
            "Cancel a wait",
            "Ends the wait of a request that was sent with a `request_id`, and gives up its \
             place.",
        )
        .takes::<wire::CancelWait<'static>>()
        .gives::<wire::WaitCancelled>()
        .revised(Revision::Always)
        .fails([(404, Code::NotFound), (409, Code::Conflict), (410, Code::GrantEnded)]),
        Entry::new(
            "batch",
            Tag::Locks,
            "Run a batch",
            "Operations in order, without waits, each with an outcome of its own. A batch with a \
             mistake in it is not begun.",
        )
        .takes::<wire::Batch<'static>>()
        .gives::<wire::BatchResults<'static>>()
        .revised(Revision::Always),
        Entry::new("lock", Tag::Locks, "Get a lock", "Who holds it and who stands in line.")
            .query([resource("Which lock.").required(), consistency()])
            .gives::<wire::Lock<'static>>()
            .revised(Revision::UnlessStale),
        Entry::new(
            "why",
            Tag::Locks,
            "Explain a wait",
            "Where a client stands with a lock, and what is in its way. Names the client, the \
             request, or both.",
        )
        .query([
            resource("Which lock.").required(),
            client_id("Which client."),
            super::parameters::query(
                "request_id",
                "Which request.",
                schema::name(REQUEST_ID_MAX).to_value(),
            ),
        ])
        .gives::<wire::Why<'static>>()
        .revised(Revision::Always),
        Entry::new(
            "locks",
            Tag::Locks,
            "List locks",
            "Those that are held or waited for, by name.",
        )
        .query([
            prefix("Only those whose name starts so."),
            domain("Only those of this domain: what stands before the first `/`."),
            client_filter(),
            words(
                "state",
                "`held`: somebody holds it; `contended`: somebody waits for it.",
                &["held", "contended"],
            ),
            name_part(
                "search",
                "Only those whose name contains this, in any case. Unlike `prefix`, it may have to \
                 read every name.",
            ),
            words(
                "sort",
                "`waiters`: the longest queue first; `oldest`: the longest held first; `newest`: \
                 the latest grant first. A lock that changes its place meanwhile may be missed or \
                 repeated.",
                &["name", "waiters", "oldest", "newest"],
            ),
            limit(),
            cursor(),
            consistency(),
        ])
        .gives::<wire::Page<'static, wire::LockSummary<'static>>>()
        .revised(Revision::UnlessStale),
        Entry::new(
            "fence-check",
            Tag::Locks,
            "Check a token",
            "For storage that cannot remember the largest token that it saw. Weaker than a check \
             inside the write itself: between the answer and the write the grant may end.",
        )
        .takes::<wire::FenceCheck<'static>>()
        .gives::<wire::FenceChecked>()
        .revised(Revision::Always),
    ]
}
