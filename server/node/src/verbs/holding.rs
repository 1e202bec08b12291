//! Checks the grants that an acquire says its client holds.

use crate::answer::Failure;
use crate::node::Node;
use leasehold_core::Token;
use leasehold_core::command::Acquire;

impl Node {
    /// Refuses a `holding` entry that deadlock detection would ignore. An ended grant of the caller
    /// passes: the caller may not know of the end yet.
    pub(crate) async fn check_holding(&self, request: &Acquire) -> Result<(), Failure> {
        let highest = request.holding.iter().map(|named| named.token).max();
        self.confirm_if_unknown(highest).await?;
        self.check_confirmed_holding(request).await
    }

    /// A deposed leader does not know the newest tokens, and must not call one of them unissued.
    pub(crate) async fn confirm_if_unknown(&self, token: Option<Token>) -> Result<(), Failure> {
        if token.is_some_and(|token| token > self.table().last_token()) {
            self.inner.leader.confirmer.confirm().await?;
        }
        Ok(())
    }

    /// [`Node::check_holding`], for a caller that has called [`Node::confirm_if_unknown`].
    pub(crate) async fn check_confirmed_holding(&self, request: &Acquire) -> Result<(), Failure> {
        for named in &request.holding {
            let was_issued = named.token <= self.table().last_token();
            let mut grant = self.table().grant(named.token).cloned();
            if grant.is_none() {
                grant = self.record(named.token).await?.map(|record| record.grant.clone());
            }
            let is_wrong = match &grant {
                Some(grant) => grant.resource != named.resource || *grant.owner != request.owner,
                // One that was issued has left the history.
                None => !was_issued,
            };
            if is_wrong {
                return Err(Failure::NotHolding { named: named.clone(), grant });
            }
        }
        Ok(())
    }
}
