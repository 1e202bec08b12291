//! The page of one lock, with its holders, its queue, its past grants and its refusals, and the
//! form that force-releases a grant.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::entries::{EntryText, REFUSALS};
use super::grants::{Grant, Grants};
use super::jobs;
use super::period::Period;
use super::policies;
use super::prelude::*;
use super::timeline::{Sources, Timeline};
use crate::message::Response;

/// How many grants the page shows by default, and the limit on its refusals. The History page has
/// the older grants.
const TIMELINE_ROWS: usize = 20;
/// How many grants the page shows if the visitor has chosen a period.
const PERIOD_ROWS: usize = 100;
const HOLDERS_SHOWN: usize = 50;
/// The `limit` of the search in `waits_of`, which finds the other locks that the holder waits for.
const WAITS_SEARCHED: usize = 20;

#[derive(Template)]
#[template(path = "locks/lock.html")]
struct Lock<'a> {
    cx: &'a Context<'a>,
    resource: &'a str,
    lock: Block<api::Lock<'a>>,
    /// The scheduled job that uses this lock, if there is one and it could be read.
    job: Option<api::Job<'a>>,
    /// The explanation of why a client waits. It is about the `client_id` of the query, or else
    /// about the first client in the queue.
    why: Option<Block<api::Why<'a>>>,
    /// The newest grants of the period.
    timeline: Block<Grants<'a>>,
    /// The attempts that got no grant, and the uses of grants after their ends.
    journal: Block<api::Journal>,
    period: Period,
    /// Whether the visitor has chosen the period. If not, the timeline's picture spans only the
    /// time of its grants, and not the default period of a week.
    is_chosen: bool,
    /// The bindings (policies applied to a pattern of locks) that match this lock.
    bindings: Block<Vec<api::Binding>>,
    /// If the lock has a single holder, the other locks that this holder waits for. They may reveal
    /// a deadlock.
    holder_waits: Vec<api::LockSummary<'a>>,
}

impl Lock<'_> {
    /// Draws the waits and grants over time, as HTML.
    fn picture(&self, grants: &Grants<'_>) -> String {
        let sources = Sources {
            grants: &grants.items,
            is_complete: !grants.has_more && !grants.is_thinned,
            queue: self.lock.as_ref().map(|it| it.queue.as_slice()).unwrap_or_default(),
            entries: self.journal.as_ref().map(|it| it.entries.as_slice()).unwrap_or_default(),
            period: self.is_chosen.then(|| self.period.times(self.cx.now)),
        };
        Timeline::of(self.cx, &sources).to_string()
    }

    /// The link to this lock's older grants on the History page. It keeps the chosen period, unless
    /// the history has dropped grants of that period (`is_thinned`).
    ///
    /// This page cannot show them itself, because only the History page uses the API's cursor.
    /// Paging by time would never get past many grants of one millisecond, or past those that are
    /// still held.
    fn older(&self, grants: &Grants<'_>) -> Link {
        let history = link("history").with("resource", self.resource);
        if !self.is_chosen || grants.is_thinned {
            return history;
        }
        let (from, to) = self.period.times(self.cx.now);
        history.with("at", self.cx.zone.pinned(from)).with("until", self.cx.zone.pinned(to))
    }

    /// The end of the at-least time of the job's last run, if that time is running now.
    fn refuses_until(&self) -> Option<api::Time> {
        self.job.as_ref()?.runs.first()?.refuses_until(self.cx.now)
    }

    /// The newest pause of this lock by a policy, if nobody was granted the lock since. A paused
    /// client that waits asks again within an hour, so an older pause has no waiters.
    fn last_pause(&self) -> Option<&api::JournalEntry> {
        let newest = self.timeline.as_ref().ok().filter(|_| !self.is_chosen)?.items.first();
        let hour_ago = api::Time(self.cx.now.0.saturating_sub(super::period::HOUR_MS));
        let since = newest.map_or(hour_ago, |grant| grant.granted_at.max(hour_ago));
        let pauses = self.journal.as_ref().ok()?.entries.iter().filter(|entry| {
            entry.reason.as_deref() == Some(api::Problem::NOT_YET)
                && entry.resource.as_deref() == Some(self.resource)
        });
        pauses.max_by_key(|entry| entry.until).filter(|entry| entry.until > since)
    }

    /// Whether an application chooses its own leader with this lock.
    fn is_election(&self) -> bool {
        self.lock.as_ref().is_ok_and(|lock| lock.election)
    }

    /// The slot that a holder has, if the lock is a semaphore.
    fn slot(&self, holder: &api::Holder<'_>) -> Option<u16> {
        self.lock.as_ref().ok()?.semaphore.as_ref()?.slot_of(holder.token)
    }
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let resource = cx.required("resource")?;
    let get = |path| cx.get(path).query("resource", resource);
    let chosen = Period::given(cx)?;
    let period = chosen.unwrap_or(Period::Last(api::Journal::KEPT_MS));
    let rows = if chosen.is_some() { PERIOD_ROWS } else { TIMELINE_ROWS };
    let journal = period.get(cx, "/v1/journal").copy_fields(&["resource", "client_id"]);
    let journal = journal.query("kind", format!("stale_holder,{REFUSALS}"));
    let (lock, job, timeline, journal, bindings) = join!(
        get("/v1/lock").send::<api::Lock<'_>>(),
        jobs::read(cx, resource),
        Grants::read(cx, &["resource"], period, rows),
        journal.query("limit", TIMELINE_ROWS).send(),
        policies::covering(cx, resource),
    );
    let client = match (&lock, cx.value("client_id")) {
        (Err(failure), _) if failure.status == 400 => return Err(failure.clone()),
        (Ok(lock), "") => lock.queue.first().map_or("", |waiter| &waiter.client_id),
        (_, client) => client,
    };
    let why = match client {
        "" => None,
        _ => Some(get("/v1/lock/why").query("client_id", client).send::<api::Why<'_>>().await),
    };
    let holder_waits = match lock.as_ref().map(|lock| lock.holders.as_slice()) {
        Ok([holder]) => waits_of(cx, &holder.client_id).await,
        _ => Vec::new(),
    };
    cx.page(Lock {
        cx,
        resource,
        lock,
        job: job.unwrap_or_default(),
        why,
        timeline,
        journal: journal.map(api::Journal::merged),
        period,
        is_chosen: chosen.is_some(),
        bindings,
        holder_waits,
    })
}

/// The locks that a client waits for. The API also returns those that the client holds, which are
/// dropped here.
async fn waits_of<'a>(cx: &Context<'_>, client: &str) -> Vec<api::LockSummary<'a>> {
    let call = cx.get("/v1/locks").query("client_id", client).query("state", "contended");
    let page: Block<api::Page<'_, api::LockSummary<'_>>> =
        call.query("limit", WAITS_SEARCHED).send().await;
    let mut locks = page.map(|page| page.items).unwrap_or_default();
    locks.retain(|it| it.holders.iter().all(|holder| holder.client_id != client));
    locks
}

/// The predicted wait of a new request and the typical hold time, if a new request would have to
/// wait.
fn prediction_ms(lock: &api::Lock<'_>) -> Option<(u64, u64)> {
    lock.predicted_wait_ms.filter(|wait_ms| *wait_ms > 0).zip(lock.typical_hold_ms)
}

/// Counts the waiters with the same client id that are ahead of this one. With the client id, that
/// number identifies a row across refreshes of the page. A waiter has no public id, and its
/// position changes whenever the queue moves.
fn repeats(queue: &[api::Waiter<'_>], waiter: &api::Waiter<'_>) -> usize {
    let ahead = queue.iter().take_while(|other| other.position < waiter.position);
    ahead.filter(|other| other.client_id == waiter.client_id).count()
}

#[derive(Template)]
#[template(path = "locks/force-release.html")]
struct ForceRelease<'a> {
    cx: &'a Context<'a>,
    resource: &'a str,
    token: u64,
    grant: Block<api::Page<'a, api::GrantRecord<'a>>>,
    lock: Block<api::Lock<'a>>,
    /// Whether the grant may still be live.
    releasable: bool,
    /// Whether the grant is shared. A shared token does not fence writes, so the form's warning
    /// differs.
    shared: bool,
}

pub(super) async fn force_release(cx: &Context<'_>) -> Reply {
    let resource = cx.required("resource")?;
    let back = link("lock").with("resource", resource);
    // The form must name the token, and never defaults to the current holder. The lock may have
    // changed hands since the operator looked, and the new holder must not lose it.
    let token = cx.required("token").and(cx.number("token"))?.unwrap_or_default();
    let action = async {
        let (reason, when) = (cx.required("reason")?, cx.value_or("when", "drain"));
        let body = json!({"resource": resource, "token": token, "reason": reason, "when": when});
        cx.post("/v1/lock/force-release").json(body).send::<api::ForceReleased>().await
    };
    if let Some(answer) = cx.run_if_posted(action).await {
        // A drain only stops renewals, so the grant has not ended yet. It gets no confirmation,
        // because the lock's page itself marks the holder for exactly as long as it drains.
        return if answer.ended {
            cx.done(back, Notice::Released)
        } else {
            Ok(Response::redirect(back))
        };
    }
    let get = |path| cx.get(path).query("resource", resource);
    let (grant, lock) = join!(
        get("/v1/grants").query("token", token).send::<api::Page<'_, api::GrantRecord<'_>>>(),
        get("/v1/lock").send(),
    );
    let releasable = match &grant {
        Ok(found) => found.items.iter().any(|grant| grant.ended_at.is_none()),
        Err(failure) => !matches!(failure.status, 400 | 404),
    };
    let shared = grant.iter().flat_map(|found| &found.items).any(|g| g.mode == api::Mode::Shared);
    cx.page(ForceRelease { cx, resource, token, grant, lock, releasable, shared })
}
