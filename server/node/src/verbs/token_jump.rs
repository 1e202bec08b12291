//! Shows and switches the token jump.

use crate::answer::{AtRevision, Call, Failure};
use crate::node::Node;
use crate::token_jump::{KEY, TokenJump};
use crate::verbs::administer::Operator;
use crate::verbs::catalog::CatalogAudit;
use futures_util::future::BoxFuture;

impl Node {
    /// The setting as this node has applied it.
    #[must_use]
    pub fn token_jump(&self) -> TokenJump {
        TokenJump::of(&self.table())
    }

    /// Stores the operator's choice. A repeat changes nothing. The caller keeps other writers of
    /// the catalog away.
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
                operator,
                action: "set_token_jump".into(),
                target: wanted.as_str().into(),
            };
            let written = self.write_catalog(call, catalog.version(), writes, Some(audit)).await?;
            Ok(AtRevision { value: (), revision: written.revision })
        })
    }
}
