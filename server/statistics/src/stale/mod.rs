//! Tracks *stale holders*: clients that use a grant after it has ended, in a renewal, a release or
//! a *fence check*, in which storage asks whether the grant's token is still current.
//!
//! The leader notes each such use in the journal, the week of events that every node keeps
//! (`notes`). If the client has named only a lease, its grants are looked up first (`leases`). The
//! functions in this file turn the journal's entries back into the items of `/v1/stale-holders`.

mod leases;
mod notes;

pub(crate) use leases::look_up;
pub(crate) use notes::Notes;

use crate::journal::entry::{Entry, Event, GrantEnd};
use leasehold_node::StaleUse;
use leasehold_wire::api::{EndedHow, StaleHolder, Time};
use serde::Deserialize as _;
use serde::de::value::{Error, StrDeserializer};

/// The name of a kind of use, as a metric's label and as the reason of a journal entry.
const fn word(kind: StaleUse) -> &'static str {
    match kind {
        StaleUse::Renewal => "renewal",
        StaleUse::Release => "release",
        StaleUse::FenceCheck => "fence_check",
    }
}

/// The ended grant that an entry is about, with no uses counted yet. Returns `None` for an entry
/// that only counts uses, without their grant.
pub(crate) fn holder_of(entry: &Entry) -> Option<StaleHolder> {
    let Event::StaleUse { ended: Some(GrantEnd { how, at_ms: ended_ms }), .. } = &entry.event
    else {
        return None;
    };
    Some(StaleHolder::new(
        entry.resource()?.as_str(),
        entry.token?,
        entry.client()?.as_str(),
        EndedHow::deserialize(StrDeserializer::<Error>::new(how)).ok()?,
        Time(*ended_ms),
    ))
}

/// Adds the uses that `entry` counts to `holder`.
pub(crate) fn count_uses(holder: &mut StaleHolder, entry: &Entry) {
    // In such an entry, `took_ms` is how long after the grant's end it was last used.
    holder.late_ms = holder.late_ms.max(entry.took_ms.unwrap_or_default());
    let count = if entry.event.reason() == word(StaleUse::Renewal) {
        &mut holder.renewals
    } else if entry.event.reason() == word(StaleUse::Release) {
        &mut holder.releases
    } else {
        &mut holder.fence_checks
    };
    *count = count.saturating_add(entry.count);
}
