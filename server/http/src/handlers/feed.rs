//! `GET /v1/feed`: the ended grants and audit records, oldest first, for a loader that copies them
//! into a database or an archive.

use super::audit;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::to_wire::{date, history::grant_record};
use leasehold_node::{FeedCursor, FeedItem, FeedPage};
use leasehold_wire::api::{self, Code, FeedKind, Invalid, Problem};

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    let (query, caller) = (request.query()?, &request.caller);
    let after = match query.text("cursor").unwrap_or_default() {
        "" => FeedCursor::START,
        text => FeedCursor::parse(text).ok_or_else(|| malformed(text))?,
    };
    let page = app.node.feed(after, query.limit()?).await?.ok_or_else(|| ahead(after))?;
    let FeedPage { items: all, end, complete_until_ms, is_last } = &page.value;

    let (mut items, mut reached) = (Vec::with_capacity(all.len() + 1), after);
    for (cursor, item) in all {
        let item = match item {
            FeedItem::Grant(seen) if caller.read_scope.covers(seen.grant.resource.as_str()) => {
                let grant = Some(grant_record(seen, None));
                api::FeedItem { grant, ..bare(*cursor, FeedKind::Grant) }
            }
            FeedItem::Audit(entry)
                if !audit::shown(app, caller, vec![entry.clone()]).await?.is_empty() =>
            {
                let audit = Some(audit::with_rule(entry, caller));
                api::FeedItem { audit, ..bare(*cursor, FeedKind::Audit) }
            }
            FeedItem::Gap { from_ms, to_ms } => api::FeedItem {
                from: (*from_ms > 0).then(|| date(*from_ms)),
                to: Some(date(*to_ms)),
                ..bare(*cursor, FeedKind::Gap)
            },
            FeedItem::Grant(_) | FeedItem::Audit(_) => continue,
        };
        items.push(item);
        reached = *cursor;
    }
    // The mark moves the cursor past the records of other teams. Otherwise a quiet team would get a
    // gap when those are deleted.
    if *end > reached {
        let to = Some(date(*complete_until_ms));
        items.push(api::FeedItem { to, ..bare(*end, FeedKind::Mark) });
    }
    let next_cursor = (!is_last).then(|| end.to_string().into());
    Ok(Answer::json(&api::Page { items, next_cursor, total: None }).at(page.revision).no_store())
}

fn bare<'a>(cursor: FeedCursor, kind: FeedKind) -> api::FeedItem<'a> {
    let cursor = cursor.to_string().into();
    api::FeedItem { cursor, kind, grant: None, audit: None, from: None, to: None }
}

fn malformed(text: &str) -> Invalid {
    let problem = format!("is not a cursor of the feed: {text:?}");
    Invalid::field("cursor", problem, "the `cursor` of an item of the feed")
}

fn ahead(cursor: FeedCursor) -> Problem<'static> {
    let detail = format!(
        "the cursor {cursor} is ahead of this cluster, so it comes from another cluster, or this \
         one has returned to an old copy of its data"
    );
    Problem::new(409, Code::Conflict, detail).with_field("cursor").with_reason("cursor_ahead")
}
