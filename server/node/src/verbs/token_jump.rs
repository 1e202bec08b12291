//! Shows the setting of the token jump, and turns it on or off.
//!
//! With the jump on, the token counter leaps ahead after a majority of the voters has restarted.
//! Nodes that run on old copies of their data then issue no token twice. An operator's choice is
//! stored in the catalog, the replicated map that also has the policies.

use crate::answer::{AtRevision, Call, Failure};
use crate::node::Node;
use crate::token_jump::{KEY, TokenJump};
use crate::verbs::administer::Operator;
use crate::verbs::catalog::CatalogAudit;
use futures_util::future::BoxFuture;
use serde_json::json;

impl Node {
    /// The setting as this node has applied it.
    #[must_use]
    pub fn token_jump(&self) -> TokenJump {
        TokenJump::of(&self.table())
    }

    /// Stores the operator's choice, unless it is in force already. The caller must hold the lock
    /// from [`Node::lock_catalog`], or a concurrent change of the catalog could make this one fail.
    #[inline(never)]
    pub fn set_token_jump(
        &self,
        call: Call,
        operator: Operator,
        wanted: TokenJump,
    ) -> BoxFuture<'_, Result<AtRevision<()>, Failure>> {
        Box::pin(async move {
            let AtRevision { value: catalog, revision } = self.read_catalog().await?;
            if self.token_jump() == wanted {
                return Ok(AtRevision { value: (), revision });
            }
            let writes = vec![(KEY, Some(wanted.as_str().as_bytes().into()))];
            let audit = CatalogAudit {
                operator: operator.with_settings(&json!({ "enabled": wanted == TokenJump::On })),
                action: "set_token_jump".into(),
                target: wanted.as_str().into(),
            };
            let written = self.write_catalog(call, catalog.version(), writes, Some(audit)).await?;
            Ok(AtRevision { value: (), revision: written.revision })
        })
    }
}
