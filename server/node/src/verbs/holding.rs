//! Checks the list `holding` of an acquire, in which the client declares the grants that it already
//! has.
//!
//! The lock table uses that list to detect deadlocks, and silently ignores an entry that is not a
//! grant of the caller. A client that sent wrong entries would have no deadlock detection, and
//! never know. So such an acquire is refused here.

use crate::answer::Failure;
use crate::node::Node;
use leasehold_core::Token;
use leasehold_core::command::Acquire;

impl Node {
    /// Fails if an entry of `holding` names a token that was never issued, or a grant of another
    /// client or resource. An ended grant of the caller passes, because the caller may not know of
    /// its end yet.
    pub(crate) async fn check_holding(&self, request: &Acquire) -> Result<(), Failure> {
        let highest = request.holding.iter().map(|named| named.token).max();
        self.confirm_if_unknown(highest).await?;
        self.check_confirmed_holding(request).await
    }

    /// If `token` is above this node's last token, has a quorum confirm that this node still leads.
    /// A deposed leader does not know the newest tokens, and would wrongly report that one was
    /// never issued.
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
                // If the token was issued, the history has dropped its record. The entry cannot be
                // checked then, and passes.
                None => !was_issued,
            };
            if is_wrong {
                return Err(Failure::NotHolding { named: named.clone(), grant });
            }
        }
        Ok(())
    }
}
