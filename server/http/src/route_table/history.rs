//! Declares the routes of the stream of changes, the history of grants, and its retention.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit. [`Mark`] explains the other properties.

use super::parameters::{
    client_filter, cursor, domain, limit, name_part, prefix, query, resource, text, time, words,
};
use crate::app::Row;
use crate::handlers::{feed, grants, retention, watch};
use crate::router::{Class, Gives, Mark, Parameter, Route, Where};
use leasehold_access::Permission;
use leasehold_wire::api::schema::{self, Schemas};
use leasehold_wire::api::{self, Code};
use serde_json::{Value, json};

pub(super) fn rows() -> Vec<Row> {
    let last_event_id = Parameter::new(
        Where::Header,
        "Last-Event-ID",
        "The revision after which to resume, like `from`. An `EventSource` sends it when it \
         reconnects.",
        json!({ "type": "string" }),
    );
    let token = schema::token(&mut schemars::SchemaGenerator::default()).to_value();
    vec![
        Route::new("GET /v1/watch", "watch", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Watch changes",
                "Streams changes as server-sent events, in order and without omissions. Filter by \
                 at most one of `resource`, `prefix` and `domain`. `id:` is the revision, `event:` \
                 the kind, `data:` an `Event`. If events are no longer retained, the kind is `gap` \
                 and the data a `Gap`. A comment comes at least every 15 seconds. With HTTP/1.0 \
                 the stream ends with its connection.",
            )
            .with([
                resource("The name of the lock to watch."),
                prefix("The name prefix of the locks to watch."),
                domain("The domain to watch."),
                text(
                    "from",
                    "The revision after which to begin. By default, the stream begins with the \
                     next change.",
                ),
                last_event_id,
            ])
            .gives_as(Gives::Events, events)
            .fails([(429, Code::Shed)])
            .to(watch::get),
        Route::new("GET /v1/grants", "grants", Permission::Read, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about(
                "List grants",
                "Lists live grants, then ended ones from the history, each newest first. With a \
                 `token` it returns that grant, or a problem whose `reason` is `never_issued`, \
                 `forgotten` or `other_resource`; with `at` as well, the grant says whether it \
                 was `valid` then.",
            )
            .with([
                resource("The name of the lock to filter by."),
                prefix(
                    "A prefix that the lock's name must start with. This filter may read the whole \
                     history.",
                ),
                query("token", "The fencing token of the one grant to return.", token),
                client_filter(),
                time(
                    "at",
                    "A past time, with a time zone, at which the grants must have been valid.",
                ),
                time(
                    "from",
                    "The start of a period in which the grants were valid at some time. It cannot \
                     be combined with `at`.",
                ),
                time(
                    "to",
                    "The end of a period in which the grants were valid at some time. It cannot be \
                     combined with `at`.",
                ),
                words(
                    "how",
                    "The way in which the grants must have ended.",
                    &["released", "expired", "forced", "revoked", "passed_on", "restored"],
                ),
                limit(),
                cursor(),
            ])
            .gives::<api::Page<'_, api::GrantRecord<'_>>>()
            .fails([(404, Code::NotFound)])
            .to(grants::list),
        Route::new("GET /v1/feed", "feed", Permission::Operate, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about(
                "Read the feed",
                "Returns ended grants and audit records, oldest first. The `cursor` of any item \
                 resumes after it, at any time and on any node. `next_cursor` is absent once the \
                 page has reached the present. A cursor that is ahead of the cluster is refused \
                 with the `reason` `cursor_ahead`.",
            )
            .with([
                text("cursor", "The `cursor` of the last item that was stored, if there is one."),
                Parameter {
                    description: "The most records to read, including those of other scopes.",
                    ..limit()
                },
            ])
            .gives::<api::Page<'_, api::FeedItem<'_>>>()
            .fails([(409, Code::Conflict)])
            .to(feed::get),
        Route::new("GET /v1/retention", "retention", Permission::Operate, Class::Read)
            .about(
                "Show the retention",
                "Returns the retention limits of the grant history, and the time from which the \
                 leader's history is complete.",
            )
            .gives::<api::Retention>()
            .to(retention::get),
        Route::new("POST /v1/retention", "set-retention", Permission::Administer, Class::Release)
            .mark(Mark::NotWhileDraining)
            .about(
                "Change the retention",
                "Changes the retention limits of the grant history. Every member permanently \
                 deletes the ended grants beyond them. The action is audited. A repeat changes \
                 nothing.",
            )
            .takes::<api::SetRetention>()
            .gives::<api::Retention>()
            .to(retention::post),
        Route::new("GET /v1/grants/search", "search-grants", Permission::Read, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about(
                "Search the history by a part of a name",
                "Returns the last ended grant of each resource and client that matches. The search \
                 goes from recent names to older ones, and stops after a second. With a scope, it \
                 may miss a client whose last 16 grants are outside it.",
            )
            .with([
                name_part(
                    "search",
                    "Text that the lock's name or the client id must contain, ignoring case.",
                ),
                Parameter { description: "The maximum number of grants in the answer.", ..limit() },
            ])
            .gives::<api::GrantMatches<'_>>()
            .to(grants::search),
    ]
}

/// The schema of an event stream, which is plain text. OpenAPI cannot describe the data of its
/// events, so their types are only added to the document's list of schemas.
fn events(schemas: &mut Schemas) -> Value {
    schemas.answer::<api::Event<'_>>();
    schemas.answer::<api::Gap<'_>>();
    json!({ "type": "string" })
}
