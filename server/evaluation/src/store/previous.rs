//! Keeps the records that policies need to see a lock's *previous grant*, for example to allow a
//! job only once a day.
//!
//! The history of ended grants is trimmed when it is full, but reserves room for the last grant of
//! the locks that have a *reader*: a binding (a policy applied to a pattern of locks) that reads
//! the previous grant. This file tells the history which readers there are. It also reports a
//! *concern*, a problem for the operator, if the history had to drop such a record anyway.

use super::PolicyStore;
use leasehold_node::PreviousReader;
use leasehold_policy_host::{Catalog, ReadsPrevious};
use leasehold_wire::api::Concern;
use std::sync::Arc;
use std::time::Duration;

/// How long the concern about a dropped record is listed. The loss matters at the lock's next
/// request, which for a nightly job is up to a day away.
const LOSS_LISTED_FOR: Duration = Duration::from_hours(24);

impl PolicyStore {
    /// The bindings that may read the previous grant, found without running any policy. A node uses
    /// this while it opens, before it has compiled its policies.
    #[must_use]
    pub fn find_readers(stored: &leasehold_core::Catalog) -> Vec<PreviousReader> {
        readers(ReadsPrevious::all_in(&Catalog::read(stored.version(), stored.iter())))
    }

    /// Gives the history a more exact way to find the readers, which leaves out the bindings whose
    /// policies say that they do not read the previous grant.
    pub(super) fn advise_history(&self) {
        let engine = Arc::clone(&self.engine);
        self.node.find_readers_with(move |stored| {
            // Use the `stored` catalog, because the engine may be behind the state whose history is
            // being trimmed.
            let catalog = engine.catalog().reread(stored.version(), stored.iter());
            readers(engine.reading_previous(&catalog))
        });
    }

    /// A concern for each binding whose previous grants the history has recently had to drop.
    pub(super) fn previous_dropped(&self) -> impl Iterator<Item = Concern<'static>> {
        let bindings = self.node.previous_dropped_within(LOSS_LISTED_FOR).into_iter();
        bindings.filter_map(|binding| self.engine.previous_dropped(&binding))
    }
}

fn readers(bindings: Vec<ReadsPrevious>) -> Vec<PreviousReader> {
    let reader = |binding: ReadsPrevious| {
        PreviousReader::new(binding.name().to_owned(), move |lock| binding.covers(lock))
    };
    bindings.into_iter().map(reader).collect()
}
