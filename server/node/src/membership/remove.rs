//! Removes a member from the cluster. A voter is removed only if a quorum of the remaining voters
//! is reachable and healthy, because the cluster could otherwise commit nothing more.

use super::{MembershipError, Reconfigurer};
use std::sync::Arc;

impl Reconfigurer {
    pub(crate) async fn remove(self: Arc<Self>, id: u64) -> Result<(), MembershipError> {
        let base = self.base()?;
        base.member(id)?;
        let mut voters = base.voters.clone();
        if voters.remove(&id) {
            if voters.is_empty() {
                return Err(MembershipError::LastVoter { id });
            }
            self.check_quorum(&voters).await?;
        }
        let mut nodes = base.nodes.clone();
        nodes.remove(&id);
        self.replace(&base, voters, nodes).await
    }
}
