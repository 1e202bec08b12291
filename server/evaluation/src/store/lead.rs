//! Tells the node which enforced policies each member cannot run, so that a member leads that runs most.

use super::PolicyStore;
use leasehold_node::{PolicyLacks, Topic};
use leasehold_policy_host::{Inquiry, Lacks};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Instant;

/// Asks for a node's offer. A release that does not know the question sends its plain report.
const OFFER: &[u8] = b"offer";

impl PolicyStore {
    /// Answers another member's question about this node's policies.
    pub fn report(&self, question: &[u8], is_ready: impl Fn() -> bool) -> Vec<u8> {
        if let Ok(inquiry) = serde_json::from_slice::<Inquiry>(question) {
            return self.engine.answer(&inquiry, self.counts_since);
        }
        match question {
            OFFER => self.engine.offer(is_ready()),
            _ => self.engine.report(Instant::now()),
        }
    }
}

impl PolicyLacks for PolicyStore {
    fn own(&self) -> Option<Lacks> {
        if !self.engine.is_active() {
            return None;
        }
        self.engine.lacks(&self.engine.offer(true))
    }

    fn of_members(&self) -> Pin<Box<dyn Future<Output = BTreeMap<u64, Lacks>> + Send + '_>> {
        Box::pin(async {
            let offers = self.node.reports(Topic::Policies, OFFER.into()).await.into_iter();
            offers.filter_map(|(id, offer)| Some((id, self.engine.lacks(&offer?)?))).collect()
        })
    }
}
