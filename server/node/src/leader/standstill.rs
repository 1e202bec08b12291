//! Notices when the leader stands still: its process is frozen, or its entries do not commit.
//!
//! For clients that is an outage, although the cluster has a leader. Slow commits are no
//! standstill, as long as one of them completes now and then.

use crate::cluster::confirm::Confirmer;
use crate::leader::hub::Hub;
use crate::runtime;
use std::ops::Range;
use std::time::Duration;

/// How often the leader checks itself for a standstill.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The shortest standstill that counts. It is 5 s, less what can pass between two looks.
const LENGTH_MIN: Duration = Duration::from_secs(5).saturating_sub(LOOK_EVERY);

/// Records the latest standstill in the hub (the leader's memory), from which the statistics take
/// it for the journal. The record is updated while the standstill goes on. Never returns.
pub(crate) async fn watch(hub: &Hub, confirmer: &Confirmer) {
    loop {
        let looked_at = runtime::now();
        let term = hub.term();
        runtime::sleep(LOOK_EVERY).await;
        // The node may have been elected, and frozen, since the last look.
        let term = term.or_else(|| hub.term());
        // If the process was frozen, `looked_at` is long ago. If commits are stuck instead, the
        // batches in flight tell since when.
        let waits_since = hub.memory().waits_for_commit_since();
        let since = waits_since.map_or(looked_at, |since| since.min(looked_at));
        if term.is_none() || runtime::since(since) < LENGTH_MIN {
            continue;
        }
        // If the other nodes have elected a new leader meanwhile, their clients had no outage.
        let still_leads = confirmer.confirm().await.ok() == term;
        if still_leads {
            *hub.standstill.lock() = Some(Range { start: since, end: runtime::now() });
        }
    }
}
