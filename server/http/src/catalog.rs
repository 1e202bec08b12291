//! Writes a change to the replicated catalog, whatever its keys mean.

use leasehold_convert::ApiError;
use leasehold_core::outcome::Refusal;
use leasehold_node::{Call, CatalogAudit, Failure, Node};
use leasehold_wire::api::{Code, Problem};
use std::sync::Arc;

type Writes = Vec<(Arc<str>, Option<Arc<[u8]>>)>;

/// Writes each of `prepare` and then `commit`, if the catalog is still at `version`. Returns the
/// revision. The change is completed also if the future is dropped, and `turn` is held until then.
pub(crate) async fn write(
    node: Node,
    mut version: u64,
    (prepare, commit): (Vec<Writes>, Writes),
    audit: Option<CatalogAudit>,
    turn: impl Send + 'static,
) -> Result<u64, ApiError> {
    let writing = tokio::spawn(async move {
        let _turn = turn;
        for writes in prepare {
            version = node.write_catalog(Call::now(), version, writes, None).await?.value;
        }
        Ok(node.write_catalog(Call::now(), version, commit, audit).await?.revision)
    });
    match writing.await.unwrap_or(Err(Failure::OutcomeUnknown { request_id: None })) {
        // The version is no precondition of the client's. It differs only after another leader's
        // change, or after one whose outcome was unknown.
        Err(Failure::Refused(Refusal::VersionDiffers { .. })) => {
            let detail =
                "the change conflicted with a concurrent change and was not applied: send it again";
            Err(Problem::new(409, Code::Conflict, detail).into())
        }
        written => Ok(written?),
    }
}
