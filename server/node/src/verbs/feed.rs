//! Reads a page of the feed, for `GET /v1/feed`. `storage::history::feed` explains its order.

use super::administer::AuditEntry;
use super::grants::GrantSeen;
use crate::answer::{AtRevision, Failure};
use crate::leader::propose::Class;
use crate::leader::retention::STAMP_ONLY;
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{FeedCursor, Place, Record, Stretch};
use std::time::Duration;

/// The time after which a log entry gets a new stamp, even while stamps advance at half speed.
const NEXT_STAMP: Duration = Duration::from_millis(2);
/// While locks change, a reader of the feed rests for one step after this many records. It would
/// otherwise take a whole core from them.
const RECORDS_PER_STEP: usize = 100;
const REST_STEP: Duration = Duration::from_millis(10);

/// An item of the feed.
#[derive(Debug, Clone)]
pub enum FeedItem {
    /// An ended grant.
    Grant(GrantSeen),
    /// An audit record.
    Audit(AuditEntry),
    /// Records between these stamps may be missing.
    Gap {
        /// The first stamp, or 0 at the feed's start.
        from_ms: u64,
        /// The last stamp.
        to_ms: u64,
    },
}

/// A page of the feed.
#[derive(Debug, Clone)]
pub struct FeedPage {
    /// The items, each with the cursor that resumes after it.
    pub items: Vec<(FeedCursor, FeedItem)>,
    /// The position up to which the page has read.
    pub end: FeedCursor,
    /// No later page has a record with this stamp or an earlier one.
    pub complete_until_ms: u64,
    /// Whether the page has reached the present.
    pub is_last: bool,
}

impl Node {
    /// Up to `limit` records after a cursor, with a gap before them if there is one. `None` if the
    /// cursor is ahead of this cluster.
    pub async fn feed(
        &self,
        after: FeedCursor,
        limit: usize,
    ) -> Result<Option<AtRevision<FeedPage>>, Failure> {
        self.confirm_read(false).await?;
        if self.is_behind(after) {
            return Ok(None);
        }
        let mut page = self.read_feed(after, limit).await?;
        // A full disk's reserve is for releases.
        if page.value.is_last && !self.inner.leader.reserve.refuses() {
            // The feed ends before the newest stamp. So write an entry with a later one, or an idle
            // cluster would hold back its last records. If that fails, the next call gets them.
            runtime::sleep(NEXT_STAMP).await;
            let _ = self.batcher().commit(Class::Background, STAMP_ONLY, None).await;
            page = self.read_feed(after, limit).await?;
        } else if self.revision() > page.revision {
            self.rest_after(page.value.items.len()).await;
        }
        Ok(Some(page))
    }

    /// Ends early once the cluster has made half as many grants as the page has records, so that
    /// the reader of a busy cluster still catches up.
    async fn rest_after(&self, records: usize) {
        let last_token = || self.table().last_token().0;
        let enough = last_token() + records as u64 / 2;
        for _ in 0..records / RECORDS_PER_STEP {
            if last_token() >= enough {
                break;
            }
            runtime::sleep(REST_STEP).await;
        }
    }

    fn is_behind(&self, cursor: FeedCursor) -> bool {
        let table = self.table();
        cursor.at_ms > table.at_ms()
            || match cursor.place {
                Place::Grant(token) => token > table.last_token().0,
                Place::Audit(revision) | Place::End(revision) => revision > table.revision(),
            }
    }

    async fn read_feed(
        &self,
        after: FeedCursor,
        limit: usize,
    ) -> Result<AtRevision<FeedPage>, Failure> {
        let (newest_ms, revision, cluster) = {
            let table = self.table();
            (table.at_ms(), table.revision(), table.cluster().map_or(0, |id| (id.0 >> 96) as u32))
        };
        let Stretch { records, is_last, lost_until_ms } =
            self.read_history(move |history| history.feed(after, newest_ms, limit)).await?;
        let final_ms = newest_ms.saturating_sub(1);

        let (mut items, mut end) = (Vec::new(), FeedCursor { cluster, ..after });
        if let Some((from_ms, to_ms)) = gap(after, cluster, lost_until_ms.min(final_ms)) {
            end.gap_until_ms = to_ms;
            items.push((end, FeedItem::Gap { from_ms, to_ms }));
        }
        let grants = records.iter().filter_map(|record| match record {
            Record::Grant(record) => Some(record.clone()),
            Record::Audit(_) => None,
        });
        let mut grants = self.with_orders(grants.collect()).await?.into_iter();
        for record in records {
            let (at_ms, place) = record.position();
            end = end.moved_to(at_ms, place);
            let item = match record {
                Record::Grant(_) => grants.next().map(FeedItem::Grant),
                Record::Audit(audited) => Some(FeedItem::Audit(audited.into())),
            };
            items.extend(item.map(|item| (end, item)));
        }
        let complete_until_ms = if is_last { final_ms } else { end.at_ms.saturating_sub(1) };
        if is_last {
            end = end.max(end.moved_to(final_ms, Place::End(revision)));
        }
        Ok(AtRevision { value: FeedPage { items, end, complete_until_ms, is_last }, revision })
    }
}

/// The first and the last stamp of the records that a reader at `after` may miss, unless it has
/// been told of them.
fn gap(after: FeedCursor, cluster: u32, lost_until_ms: u64) -> Option<(u64, u64)> {
    let period = if (after.at_ms, after.place) < (lost_until_ms, Place::End(0)) {
        (after.at_ms.max(after.gap_until_ms), lost_until_ms)
    } else if after.cluster != cluster {
        // The reader went on with the old cluster while this one already ran.
        (lost_until_ms, after.at_ms)
    } else {
        return None;
    };
    (period.1 > after.gap_until_ms).then_some(period)
}
