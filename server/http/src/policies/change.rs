//! Changes the catalog, one change at a time.
//!
//! A change takes effect with its last write. If the client leaves before the first write, nothing
//! is written; afterwards the change is completed without it. Only a failure of the node leaves
//! chunks behind, and the next change deletes them.

use super::read;
use crate::failure::Fault;
use crate::request::Request;
use leasehold_core::outcome::Refusal;
use leasehold_node::{AtRevision, Call, CatalogAudit, Failure, Node, Operator};
use leasehold_policy_host::{Author, Catalog, Change, Policies};
use leasehold_wire::{Code, Problem};
use std::sync::Arc;

/// Applies `rule` to the newest catalog and writes its change. The rule may block. It also returns
/// the target for the audit record.
pub(crate) async fn change<T: Send + 'static>(
    request: &Request,
    operator: Operator,
    action: &'static str,
    rule: impl FnOnce(&Catalog, &Policies, &Author) -> Result<(Change<T>, String), Fault>
    + Send
    + 'static,
) -> Result<AtRevision<T>, Fault> {
    let (host, node) = (Arc::clone(&request.app.policies), request.node().clone());
    let pass = host.changes.enter().await?;
    let AtRevision { value: catalog, revision } = read(request).await?;
    let version = catalog.version();
    let author = Author { name: operator.by.to_string(), now_ms: node.wall_clock_ms() };
    let (ruled, pass) = pass.run(move || rule(&catalog, &host.engine, &author)).await?;
    let (change, target) = ruled?;
    if change.commit.is_empty() {
        return Ok(AtRevision { value: change.value, revision });
    }
    let audit = CatalogAudit { operator, action: action.into(), target: target.into() };
    let writing = tokio::spawn(async move {
        let _pass = pass;
        write(&node, version, change, audit).await
    });
    let unknown = Failure::OutcomeUnknown { request_id: None };
    let written = writing.await.unwrap_or(Err(unknown)).map_err(explain)?;
    // The change is made, whatever happens here. Each reader syncs for itself.
    let _ = request.app.policies.sync(request.node()).await;
    Ok(written)
}

async fn write<T>(
    node: &Node,
    mut version: u64,
    change: Change<T>,
    audit: CatalogAudit,
) -> Result<AtRevision<T>, Failure> {
    for writes in change.prepare {
        version = node.write_catalog(Call::now(), version, writes, None).await?.value;
    }
    let written = node.write_catalog(Call::now(), version, change.commit, Some(audit)).await?;
    Ok(AtRevision { value: change.value, revision: written.revision })
}

/// The catalog's version is no precondition of the client's. It differs only after another leader's
/// change, or after one whose outcome was unknown.
fn explain(failure: Failure) -> Fault {
    match failure {
        Failure::Refused(Refusal::VersionDiffers { .. }) => {
            let detail = "another change came first, and this one was not made: send it again";
            Problem::new(409, Code::Conflict, detail).into()
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Alone, ready_for_policies, request_to};

    const CHUNKS: usize = 20;

    /// Writes chunks and then the key `name`. Returns how many keys there are after the change.
    async fn store(alone: &Alone, name: &'static str) -> usize {
        let request = request_to(alone);
        let operator = request.caller.operator("a test".into());
        let changed = change(&request, operator, "store", move |_, _, _| {
            let put = |key: &str| vec![(key.into(), Some(Arc::from([0])))];
            let prepare = (0..CHUNKS).map(|n| put(&format!("{name}/{n}"))).collect();
            Ok((Change { value: (), prepare, commit: put(name) }, name.to_owned()))
        });
        changed.await.expect("no change is in the way of another");
        alone.app.node.catalog().iter().count()
    }

    #[actix_web::test]
    async fn an_abandoned_change_is_completed_before_the_next_begins() {
        let alone = ready_for_policies().await;
        let node = &alone.app.node;
        tokio::select! {
            biased;
            _ = node.catalog_changed(0) => {}
            _ = store(&alone, "first") => panic!("it ended before its first write"),
        }
        assert!(node.catalog().get("first").is_none(), "it was abandoned half-way");
        assert_eq!(store(&alone, "second").await, 2 * (CHUNKS + 1));
        node.shutdown().await;
    }
}
