//! Tells the history which bindings read the previous grant, and the operator what it could not keep.

use super::PolicyStore;
use leasehold_node::PreviousReader;
use leasehold_policy_host::{Catalog, ReadsPrevious};
use leasehold_wire::api::Concern;
use std::sync::Arc;
use std::time::Duration;

/// A loss matters at the lock's next request, which for a nightly job is up to a day away.
const LOSS_LISTED_FOR: Duration = Duration::from_hours(24);

impl PolicyStore {
    /// The bindings that may read the previous grant, for a node that has compiled no policy yet.
    #[must_use]
    pub fn find_readers(stored: &leasehold_core::Catalog) -> Vec<PreviousReader> {
        readers(ReadsPrevious::all_in(&Catalog::read(stored.version(), stored.iter())))
    }

    /// From now on, the history leaves out the bindings whose policies say that they do not read it.
    pub(super) fn advise_history(&self) {
        let engine = Arc::clone(&self.engine);
        self.node.find_readers_with(move |stored| {
            // The engine may be behind the state whose history is trimmed.
            let catalog = engine.catalog().reread(stored.version(), stored.iter());
            readers(engine.reading_previous(&catalog))
        });
    }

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
