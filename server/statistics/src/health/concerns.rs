//! Decides which failing workloads need an operator's attention, and writes those *concerns*.
//!
//! Most come from a [`Streak`]: the failures of one kind that a lock, a client, a job or a domain
//! has had in a row. A *job* is the requests whose names differ only in numbers and ids. One more
//! concern, [`shedding`], is about the total of the requests that were refused because of load.

use super::lists::{WINDOW_MS, summary};
use super::streaks::{MINUTE_MS, Streak, Streaks, Trouble, Unit};
use crate::journal::entry::Entry;
use leasehold_core::{ResourceName, Scope};
use leasehold_node::OldestGrant;
use leasehold_wire::api::{About, Concern, Problem, Severity};
use std::cmp::Reverse;
use std::collections::HashSet;

/// The fewest failures in a row that raise a concern. Two can be chance.
const STREAK_MIN: u64 = 3;
/// The fewest refusals that raise a concern if they all come within a minute. Fewer can be the
/// retries of one call, or somebody who tries a rule out.
const BURST_MIN: u64 = 10;
/// How long a holder must have blocked others to count as stuck. It equals the threshold of
/// `old_waiter`, so the time is the same whether the blocked client polls for the lock or waits for
/// it.
const STUCK_MS: u64 = 15 * MINUTE_MS;
/// The longest time that a concern stays after the last failure. It is over a day, so that the
/// concern about a nightly job lasts until its next run.
const LASTS_MS_MAX: u64 = 25 * 60 * MINUTE_MS;
/// The most concerns of one kind that are listed. More would bury the other kinds.
const LISTED_MAX: usize = 5;
/// This many shed operations in five minutes are a concern, however many were served. The
/// Prometheus alert has the same threshold.
const SHED_MIN: u64 = 100;

/// Whether the streak is long enough and recent enough to be reported.
pub(super) fn is_concern(trouble: Trouble, streak: &Streak, now_ms: u64) -> bool {
    let is_long = match trouble {
        // For expiries, `STREAK_MIN` is enough.
        Trouble::Expired => true,
        Trouble::Denied | Trouble::Shed => streak.count >= BURST_MIN || streak.span_ms >= MINUTE_MS,
        Trouble::Held => streak.span_ms >= STUCK_MS,
    };
    // The concern ends after twice the longest gap between two failures, because a job that has
    // missed two runs was probably stopped.
    let lasts_ms = streak.gap_ms.saturating_mul(2).clamp(WINDOW_MS, LASTS_MS_MAX);
    streak.count >= STREAK_MIN && is_long && streak.idle_ms(now_ms) < lasts_ms
}

/// The concerns for all streaks in `scope`. `oldest_grant` looks up a lock's longest holder.
pub(super) fn of_streaks(
    streaks: &Streaks,
    scope: &Scope,
    oldest_grant: impl Fn(&ResourceName) -> Option<OldestGrant>,
    now_ms: u64,
) -> Vec<Concern<'static>> {
    let mut all = Vec::new();
    for trouble in Trouble::ALL {
        let found =
            streaks.select(trouble, |it| is_concern(trouble, it, now_ms) && is_within(it, scope));
        let found = longest_first(trouble, found);
        let concerns = found.iter().filter_map(|streak| match trouble {
            Trouble::Expired => Some(grants_lost(streak)),
            Trouble::Denied => Some(always_denied(streak)),
            Trouble::Shed => Some(always_shed(streak)),
            Trouble::Held => holder_stuck(streak, &oldest_grant(&streak.resource)?),
        });
        all.extend(shorten(concerns.collect()));
    }
    all
}

/// Whether a reader with this scope may see the streak. A streak that spans several locks needs a
/// scope that covers their whole domain.
fn is_within(streak: &Streak, scope: &Scope) -> bool {
    match streak.unit {
        Unit::Lock => scope.covers(streak.resource.as_str()),
        Unit::Client | Unit::Job | Unit::Domain => scope.covers_domain(streak.resource.domain()),
    }
}

/// Sorts the streaks by their length, and removes duplicates. One failure extends the streaks of
/// its lock, client, job and domain, which would otherwise be up to four concerns. So of the
/// streaks whose last failure had the same lock and client, only the longest is kept.
fn longest_first(trouble: Trouble, mut streaks: Vec<Streak>) -> Vec<Streak> {
    streaks.sort_by_cached_key(|it| {
        let unit = trouble.units().iter().position(|unit| *unit == it.unit);
        (Reverse(it.count), unit, it.resource.clone())
    });
    let mut named = HashSet::new();
    streaks.retain(|it| named.insert((it.resource.clone(), it.client.clone())));
    streaks
}

/// Keeps the first [`LISTED_MAX`] concerns, and says in the last one if there were more.
pub(crate) fn shorten(mut concerns: Vec<Concern<'static>>) -> Vec<Concern<'static>> {
    let total = concerns.len();
    concerns.truncate(LISTED_MAX);
    if let Some(last) = concerns.last_mut().filter(|_| total > LISTED_MAX) {
        // The note gives no total, because that could count other teams' concerns.
        let note = format!(" Only {LISTED_MAX} such concerns are listed.");
        last.message.to_mut().push_str(&note);
    }
    concerns
}

/// Writes a message such as "The last 3 grants for `a/b` all expired", where `things` is "3 grants"
/// and `fate` is "all expired". It then names the latest client or lock.
fn sentence(streak: &Streak, things: &str, fate: &str) -> String {
    let Streak { resource, client, .. } = streak;
    let domain = resource.domain();
    let whose = match streak.unit {
        Unit::Lock => format!("for `{resource}`"),
        Unit::Client => format!("of `{client}` in the domain `{domain}`"),
        Unit::Job => format!("with similar names in the domain `{domain}`"),
        Unit::Domain => format!("in the domain `{domain}`"),
    };
    let latest = match streak.unit {
        Unit::Lock => format!("The latest client was `{client}`"),
        Unit::Client => format!("The latest lock was `{resource}`"),
        Unit::Job | Unit::Domain => {
            format!("The latest was from the client `{client}` for the lock `{resource}`")
        }
    };
    let binding = streak.binding.as_ref().map(|name| format!(", under the binding `{name}`"));
    format!("The last {things} {whose} {fate}. {latest}{}.", binding.unwrap_or_default())
}

fn warning(code: &'static str, finding: String, streak: &Streak) -> Concern<'static> {
    let about = About {
        resource: Some(streak.resource.to_string()),
        client_id: Some(streak.client.to_string()),
        binding: streak.binding.clone(),
        is_lock_an_example: streak.unit != Unit::Lock,
        is_client_an_example: streak.unit != Unit::Client,
        ..About::default()
    };
    let command = streak.binding.as_ref().map(|name| format!("leasehold policy show {name}"));
    let plain = Concern::new(Severity::Warning, code, finding, streak.count, STREAK_MIN);
    Concern { about, command, ..plain }
}

fn grants_lost(streak: &Streak) -> Concern<'static> {
    let finding = sentence(streak, &format!("{} grants", streak.count), "all expired");
    let advice = "The holder crashes, or works longer than its TTL without renewing.";
    warning("grants_lost", finding, streak).advise(advice).see("leasehold grants --how expired")
}

fn always_denied(streak: &Streak) -> Concern<'static> {
    let requests = format!("{} requests", streak.count);
    warning("policy_denies", sentence(streak, &requests, "were all denied"), streak)
}

/// The message has no count, which would seem to contradict the count in that of [`shedding`].
fn always_shed(streak: &Streak) -> Concern<'static> {
    let mut concern = warning(
        "always_shed",
        sentence(streak, "requests", "were all shed (refused because of load)"),
        streak,
    );
    concern.about.domain = Some(streak.resource.domain().to_owned());
    concern
}

/// The concern for a lock that keeps being refused. `None` if its oldest `grant` is younger than
/// `STUCK_MS`, or if long holds are normal for this lock, as in a leader election.
fn holder_stuck(streak: &Streak, grant: &OldestGrant) -> Option<Concern<'static>> {
    if grant.is_long_by_design || grant.held_ms < STUCK_MS {
        return None;
    }
    let finding = format!(
        "`{}` has held `{}` for {} minutes, and {} requests for it were refused, the latest from \
         `{}`.",
        grant.client,
        streak.resource,
        grant.held_ms / MINUTE_MS,
        streak.count,
        streak.client
    );
    let advice = "If that is normal, run `leasehold domains set DOMAIN --long-waits`.";
    let mut concern = warning("holder_stuck", finding, streak).advise(advice);
    concern.about.client_id = Some(grant.client.to_string());
    concern.about.is_client_an_example = false;
    Some(concern.see("leasehold locks --sort oldest"))
}

/// The concern about the number of shed operations in `entries`, which are the journal entries of
/// the last five minutes, of one node or of all. Operations that were shed because a domain's
/// holders are slow do not count, because they are no sign of load on this service.
pub(crate) fn shedding<'a>(
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Option<Concern<'static>> {
    let own = entries.into_iter().filter(|entry| entry.event.reason() != Problem::HOLDERS);
    let report = summary(&Vec::from_iter(own));
    let shed = Some(report.shed).filter(|shed| *shed >= SHED_MIN)?;
    let most = report.shedding.first();
    let part = most.map(|it| format!(", {} of them in the domain `{}`", it.shed, it.domain));
    let message = format!(
        "The service shed {shed} operations (refused them because of load) in the last 5 \
         minutes{}.",
        part.unwrap_or_default()
    );
    let about = About { domain: most.map(|it| it.domain.clone()), ..About::default() };
    Some(Concern::new(Severity::Warning, "shedding", message, shed, SHED_MIN).about(about))
}
