//! Lists and looks up grants, both live and ended, for `GET /v1/grants`.
//!
//! Live grants are in the lock table, and ended ones in the history. A list has all live grants
//! first, so its cursor ([`PageEnd`]) says in which of the two parts a page has ended. The table is
//! read in short steps, because no log entry can be applied while it is locked.
//!
//! The history does not record who has force-released or revoked a grant. That *order* of an
//! operator is looked up in the audit log.

use super::lists::CENSUS_MAX;
use crate::answer::{AtRevision, Failure, Holder, Page};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{Cursor, Filter, History, Narrow};
use leasehold_core::command::{Action, Administer, EndedHow, Metadata, WorkOutcome};
use leasehold_core::list::LockFilter;
use leasehold_core::outcome::{AuditResult, Grant, GrantRecord};
use leasehold_core::{Census, ClientId, LeaseId, LockTable, Piece, ResourceName, Scope, Token};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a read of the history tries to fill its page. If it has found anything by then, it
/// returns a short page with a cursor.
const FILL_TIME: Duration = Duration::from_secs(1);
/// The most records that [`Node::has_revoked_grant`] reads. Revocations end fewer grants than this
/// in one millisecond, because by default a lease ends in steps of 256.
const REVOKED_AT_ONCE: usize = 4_096;

/// How many audit records are read at a time.
const AUDIT_PAGE: usize = 64;

/// Selects the grants of a list.
#[derive(Debug, Clone, Default)]
pub struct GrantsFilter {
    /// Only grants of the resources in this scope.
    pub scope: Scope,
    /// Only grants of this resource.
    pub resource: Option<ResourceName>,
    /// Only grants of the resources whose names start with this.
    pub prefix: Option<String>,
    /// Only grants of this client.
    pub client: Option<ClientId>,
    /// Only grants that were valid at this instant or later, by the service's wall clocks.
    pub from_ms: Option<u64>,
    /// Only grants that were valid at this instant or earlier.
    pub to_ms: Option<u64>,
    /// Only grants that ended in this way, such as by expiry.
    pub how: Option<EndedHow>,
}

impl GrantsFilter {
    fn takes(&self, grant: &Grant) -> bool {
        self.scope.covers(grant.resource.as_str())
            && self.resource.as_ref().is_none_or(|resource| grant.resource == *resource)
            && self.prefix.as_ref().is_none_or(|it| grant.resource.as_str().starts_with(it))
            && self.client.as_ref().is_none_or(|client| grant.owner.client == *client)
            && self.to_ms.is_none_or(|to_ms| grant.granted_at_ms <= to_ms)
    }

    /// Whether the resource lies outside the prefix. No grant matches then, which the index by
    /// resource would show only after reading all grants of that resource.
    fn contradicts_itself(&self) -> bool {
        let both = self.resource.as_ref().zip(self.prefix.as_ref());
        both.is_some_and(|(resource, prefix)| !resource.as_str().starts_with(prefix))
    }

    fn locks(&self) -> LockFilter {
        let (scope, prefix) = (self.scope.clone(), self.prefix.clone());
        LockFilter { scope, prefix, ..LockFilter::default() }
    }

    /// If the scope or the prefix selects only a few locks, collects their grants in a list, a
    /// [`Census`]. That is cheaper than scanning the grants of all other locks for them.
    fn census(&self, table: &LockTable) -> Option<Census> {
        let locks = self.locks();
        locks.skips_names().then(|| Census::take(table, &locks, CENSUS_MAX))?
    }

    /// The index of the history that narrows the search most.
    fn index(&self) -> Filter {
        match (&self.resource, &self.client, self.from_ms) {
            (Some(resource), _, _) => Filter::Resource(resource.clone()),
            (None, Some(client), _) => Filter::Client { client: client.clone(), principal: None },
            (None, None, Some(from_ms)) => Filter::EndedAfter(from_ms),
            (None, None, None) => Filter::EndedUntil(u64::MAX),
        }
    }
}

/// A grant, live or ended.
#[derive(Debug, Clone)]
pub struct GrantSeen {
    /// The grant.
    pub grant: Arc<Grant>,
    /// How and when it ended.
    pub ended: Option<(EndedHow, u64)>,
    /// How the work has ended, if the release has said so.
    pub outcome: Option<WorkOutcome>,
    /// Milliseconds until its lease may end, if it is live.
    pub expires_in_ms: Option<u64>,
    /// The last renewal that the leader received, by its wall clock.
    pub renewed_at_ms: Option<u64>,
    /// What the client attached to its lease.
    pub lease_metadata: Option<Metadata>,
    /// The operator's command that ended the grant, for as long as the audit log has its record.
    pub ended_by: Option<Administer>,
}

impl GrantSeen {
    /// Whether the grant was valid at an instant, by the service's wall clocks. The moment of the
    /// grant counts as valid, and the moment of its end does not.
    #[must_use]
    pub fn was_valid_at(&self, at_ms: u64) -> bool {
        let ended = self.ended.is_some_and(|(_, ended_at_ms)| ended_at_ms <= at_ms);
        self.grant.granted_at_ms <= at_ms && !ended
    }

    fn lacks_order(&self) -> bool {
        matches!(self.ended, Some((EndedHow::Forced | EndedHow::Revoked, _)))
            && self.ended_by.is_none()
    }

    fn was_ended_by(&self, action: &Action) -> bool {
        match (self.ended, action) {
            (Some((EndedHow::Forced, _)), Action::ForceRelease { token, .. }) => {
                *token == self.grant.token
            }
            (Some((EndedHow::Revoked, _)), Action::RevokeLease { lease }) => {
                *lease == self.grant.lease
            }
            _ => false,
        }
    }
}

impl From<Arc<GrantRecord>> for GrantSeen {
    fn from(record: Arc<GrantRecord>) -> Self {
        let ended = Some((record.how, record.ended_at_ms));
        Self {
            grant: Arc::clone(&record.grant),
            ended,
            outcome: record.outcome,
            expires_in_ms: None,
            renewed_at_ms: record.renewed_at_ms,
            lease_metadata: record.lease_metadata.clone(),
            ended_by: None,
        }
    }
}

/// Why a token has no grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoGrant {
    /// It was never issued.
    NeverIssued,
    /// Its grant ended, and the record was trimmed.
    Forgotten,
}

/// The cursor of a list: where a page has ended. As text it begins with `l`, `c` or `e`, in the
/// order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PageEnd {
    /// The page ended after the live grant with this token.
    Live(Token),
    /// In the list of one client, the page ended after this entry of the table's index by client.
    Of(Piece),
    /// All live grants have been listed. The page ended at this position in the history, or with
    /// `None` before its first record.
    Ended(Option<Cursor>),
}

impl PageEnd {
    fn parse(text: &str) -> Option<Self> {
        if text == "e" {
            return Some(Self::Ended(None));
        }
        if let Some(cursor) = text.strip_prefix('e') {
            return Cursor::parse(cursor).map(|cursor| Self::Ended(Some(cursor)));
        }
        if let Some(piece) = text.strip_prefix('c') {
            return Piece::parse(piece).map(Self::Of);
        }
        let token = u64::from_str_radix(text.strip_prefix('l')?, 16).ok()?;
        Some(Self::Live(Token(token)))
    }

    fn token(self) -> Option<Token> {
        match self {
            Self::Live(token) => Some(token),
            Self::Of(_) | Self::Ended(_) => None,
        }
    }
}

impl fmt::Display for PageEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live(token) => write!(f, "l{:x}", token.0),
            Self::Of(piece) => write!(f, "c{piece}"),
            Self::Ended(None) => f.write_str("e"),
            Self::Ended(Some(cursor)) => write!(f, "e{cursor}"),
        }
    }
}

impl GrantsFilter {
    /// Whether `text` is a cursor that [`Node::grants`] can return for this filter.
    #[must_use]
    pub fn goes_on_from(&self, text: &str) -> bool {
        match PageEnd::parse(text) {
            Some(PageEnd::Live(_)) => self.resource.is_some() || self.client.is_none(),
            Some(PageEnd::Of(_)) => self.resource.is_none() && self.client.is_some(),
            Some(PageEnd::Ended(None)) => true,
            Some(PageEnd::Ended(Some(cursor))) => {
                cursor.by_time() == (self.resource.is_none() && self.client.is_none())
            }
            None => false,
        }
    }
}

impl Node {
    /// A page of grants: the live ones first and then the ended ones, each newest first. `after` is
    /// the `next` of the previous page. A page with fewer than `limit` grants may still have a next
    /// one, but an empty page is the last.
    pub async fn grants(
        &self,
        filter: GrantsFilter,
        after: Option<&str>,
        limit: usize,
    ) -> Result<AtRevision<Page<GrantSeen>>, Failure> {
        self.confirm_read(false).await?;
        let end = after.and_then(PageEnd::parse);
        let AtRevision { value: (items, mut next), revision } =
            self.read_live(&filter, end, limit).await;
        // An empty page would end the list for its reader. So return a cursor into the live grants
        // only if another one matches.
        if next.is_some() && self.read_live(&filter, next, 1).await.value.0.is_empty() {
            next = None;
        }
        let mut seen: Vec<_> = items.into_iter().map(|grant| self.describe_live(grant)).collect();
        if next.is_none() && seen.len() == limit {
            let (ended, _) = self.read_ended(filter, None, 1).await?;
            next = ended.first().map(|_| PageEnd::Ended(None));
        } else if next.is_none() {
            let before = match end {
                Some(PageEnd::Ended(cursor)) => cursor,
                _ => None,
            };
            let (ended, cursor) = self.read_ended(filter, before, limit - seen.len()).await?;
            // A grant that ended between the two reads is in both results, so drop its second copy.
            let ended = ended
                .into_iter()
                .filter(|record| seen.iter().all(|live| live.grant.token != record.grant.token))
                .collect::<Vec<_>>();
            seen.extend(self.with_orders(ended).await?);
            next = cursor.map(|cursor| PageEnd::Ended(Some(cursor)));
        }
        let next = next.map(|end| end.to_string());
        Ok(AtRevision { value: Page { items: seen, next, total: None }, revision })
    }

    /// Up to `limit` live grants after `end`, and the cursor if more may follow.
    async fn read_live(
        &self,
        filter: &GrantsFilter,
        mut end: Option<PageEnd>,
        limit: usize,
    ) -> AtRevision<(Vec<Arc<Grant>>, Option<PageEnd>)> {
        let (mut items, census) = (Vec::new(), OnceLock::new());
        self.read_in_steps(|table| {
            let (found, next) = live(table, filter, &census, end, limit - items.len());
            items.extend(found);
            end = next;
            (end.is_none() || items.len() == limit).then(|| (std::mem::take(&mut items), end))
        })
        .await
    }

    /// Up to `limit` ended grants after the cursor `before`, newest first, and the cursor if more
    /// may follow.
    async fn read_ended(
        &self,
        filter: GrantsFilter,
        mut before: Option<Cursor>,
        limit: usize,
    ) -> Result<(Vec<Arc<GrantRecord>>, Option<Cursor>), Failure> {
        if filter.contradicts_itself() {
            return Ok((Vec::new(), None));
        }
        let (begun, mut records) = (runtime::now(), Vec::new());
        loop {
            let (index, room) = (filter.index(), limit - records.len());
            let GrantsFilter { scope, prefix, client, from_ms, to_ms, how, .. } = filter.clone();
            let narrow = Narrow { scope, prefix, client, from_ms, to_ms, how };
            let read = move |history: &History| history.page_where(&index, before, room, &narrow);
            let page = self.read_history(read).await?;
            records.extend(page.records);
            before = page.next;
            let late = !records.is_empty() && runtime::since(begun) > FILL_TIME;
            if before.is_none() || records.len() >= limit || late {
                return Ok((records, before));
            }
        }
    }

    /// Whether the history has a grant in `scope` that ended when `lease` was revoked at `at_ms`.
    pub async fn has_revoked_grant(
        &self,
        lease: LeaseId,
        at_ms: u64,
        scope: &Scope,
    ) -> Result<bool, Failure> {
        let filter = GrantsFilter {
            scope: scope.clone(),
            from_ms: Some(at_ms.saturating_sub(1)),
            how: Some(EndedHow::Revoked),
            ..GrantsFilter::default()
        };
        let (records, _) =
            self.read_ended(filter, Some(Cursor::above(at_ms)), REVOKED_AT_ONCE).await?;
        Ok(records.iter().any(|record| record.grant.lease == lease))
    }

    /// At most `limit` of the grants that ended in one millisecond, from this node's history.
    pub async fn grants_ended_at(
        &self,
        at_ms: u64,
        limit: usize,
    ) -> Result<Vec<Arc<GrantRecord>>, Failure> {
        let filter =
            GrantsFilter { from_ms: Some(at_ms.saturating_sub(1)), ..GrantsFilter::default() };
        let (records, _) = self.read_ended(filter, Some(Cursor::above(at_ms)), limit).await?;
        Ok(records)
    }

    /// The history is complete from this time on. Grants that ended earlier may be trimmed.
    #[must_use]
    pub fn grants_complete_since_ms(&self) -> u64 {
        self.inner.history.complete_since_ms()
    }

    /// The client of a live or ended grant, as far as this node knows it. It needs no leader.
    pub async fn client_of_grant(&self, token: Token) -> Result<Option<ClientId>, Failure> {
        let live = self.table().grant(token).map(|grant| grant.owner.client.clone());
        if live.is_some() {
            return Ok(live);
        }
        Ok(self.record(token).await?.map(|record| record.grant.owner.client.clone()))
    }

    /// The grant with a token.
    pub async fn grant(
        &self,
        token: Token,
    ) -> Result<AtRevision<Result<GrantSeen, NoGrant>>, Failure> {
        self.confirm_read(false).await?;
        let (live, revision, issued) = {
            let table = self.table();
            (table.grant(token).cloned(), table.revision(), table.last_token())
        };
        let value = match live {
            Some(grant) => Ok(self.describe_live(grant)),
            None => match self.record(token).await? {
                Some(record) => {
                    self.with_orders(vec![record]).await?.pop().ok_or(NoGrant::Forgotten)
                }
                None if token > issued || token == Token(0) => Err(NoGrant::NeverIssued),
                None => Err(NoGrant::Forgotten),
            },
        };
        Ok(AtRevision { value, revision })
    }

    fn describe_live(&self, grant: Arc<Grant>) -> GrantSeen {
        let Holder { grant, expires_in_ms, renewed_at_ms, lease_metadata } = self.holder(&grant);
        GrantSeen {
            grant,
            ended: None,
            outcome: None,
            expires_in_ms,
            renewed_at_ms,
            lease_metadata,
            ended_by: None,
        }
    }

    /// Adds to each force-released or revoked grant the operator's order from the audit log.
    ///
    /// An order was given while its grant was valid. So the search goes back from the newest end of
    /// a grant that still lacks its order, and skips the times in which no such grant was valid.
    pub(super) async fn with_orders(
        &self,
        records: Vec<Arc<GrantRecord>>,
    ) -> Result<Vec<GrantSeen>, Failure> {
        let mut seen: Vec<GrantSeen> = records.into_iter().map(GrantSeen::from).collect();
        let (mut before, mut reached_ms) = (u64::MAX, u64::MAX);
        loop {
            let open =
                seen.iter().filter(|it| it.lacks_order() && it.grant.granted_at_ms <= reached_ms);
            let Some(ended_ms) = open.filter_map(|it| Some(it.ended?.1)).max() else { break };
            let read = move |history: &History| {
                let later = history.audit_boundary(|at_ms| at_ms > ended_ms)?;
                history.audit(Some(before.min(later)), AUDIT_PAGE)
            };
            let page = self.read_history(read).await?;
            for one in seen.iter_mut().filter(|one| one.lacks_order()) {
                let done = page.iter().filter(|audited| audited.record.result == AuditResult::Done);
                let mut orders = done.map(|audited| &audited.record.order);
                one.ended_by = orders.find(|order| one.was_ended_by(&order.action)).cloned();
            }
            let Some(last) = page.last() else { break };
            (before, reached_ms) = (last.revision, last.at_ms);
        }
        Ok(seen)
    }
}

/// One step of the search for live grants after `end`, in the index that suits the filter. Returns
/// those found, and the cursor if the search is not over.
fn live(
    table: &LockTable,
    filter: &GrantsFilter,
    census: &OnceLock<Option<Census>>,
    end: Option<PageEnd>,
    limit: usize,
) -> (Vec<Arc<Grant>>, Option<PageEnd>) {
    let wanted = |grant: &Grant| filter.takes(grant);
    match (end, &filter.resource, &filter.client) {
        _ if filter.how.is_some() => (Vec::new(), None),
        (Some(PageEnd::Ended(_)), _, _) => (Vec::new(), None),
        (_, Some(resource), _) => {
            let before = end.and_then(PageEnd::token);
            let slice = table.newest_grants_on(resource, before, limit, wanted);
            (slice.items, slice.next.map(PageEnd::Live))
        }
        (_, None, Some(client)) => {
            let before = match end {
                Some(PageEnd::Of(piece)) => Some(piece),
                _ => None,
            };
            let locks = filter.locks();
            let slice = table.newest_grants_of(client, &locks, before, filter.to_ms, limit, wanted);
            (slice.items, slice.next.map(PageEnd::Of))
        }
        (_, None, None) => {
            let before = end.and_then(PageEnd::token);
            let slice = match census.get_or_init(|| filter.census(table)) {
                Some(census) => census.newest_grants(table, before, limit, wanted),
                None => table.newest_grants(before, filter.to_ms, limit, wanted),
            };
            (slice.items, slice.next.map(PageEnd::Live))
        }
    }
}
