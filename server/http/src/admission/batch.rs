//! Admits and runs a batch. A refusal is the result of its operation.
//!
//! All operations are judged before the first runs. So an admitted acquire counts as held for the
//! later ones of its client, and a release makes no room under a quota.

use super::renew::Renewals;
use super::turns::Turn;
use super::{Verdict, admit, judge, merge, retain_admitted};
use crate::failure::Fault;
use crate::request::Request;
use leasehold_node::{AtRevision, Operated, Operation};
use leasehold_policy_host::{Admitted, Chain};
use std::collections::HashMap;
use std::time::Instant;

#[expect(clippy::disallowed_methods, reason = "the operations are admitted first")]
pub(crate) async fn batch(
    request: &Request,
    mut operations: Vec<Operation>,
) -> Result<AtRevision<Vec<Verdict<Operated>>>, Fault> {
    let mut verdicts = Vec::with_capacity(operations.len());
    let mut renewals = Renewals::begin(request).await?;
    let mut renews = false;
    for operation in &mut operations {
        renews |= matches!(operation, Operation::Renew(..));
        verdicts.push(match (operation, &mut renewals) {
            (Operation::Acquire(acquire), judge) => {
                match (admit(request, acquire, &mut 0).await, judge) {
                    (Ok(()), Some(judge)) => judge.repeat(acquire).await,
                    (verdict, _) => verdict,
                }
            }
            (Operation::Renew(grant, ttl_ms), Some(judge)) => judge.grant(grant, *ttl_ms).await,
            _ => Ok(()),
        });
    }
    let has_catalog = judge::has_catalog(request.node())?;
    let (turns, terms) = match has_catalog {
        true => judge_acquires(request, &mut operations, &mut verdicts, renews).await?,
        false => Default::default(),
    };
    retain_admitted(&mut operations, &verdicts);
    let proposed = Instant::now();
    let AtRevision { value, revision } =
        request.node().batch(request.call, operations, turns).await?;
    if has_catalog && !renews && value.iter().any(|it| matches!(it, Ok(Operated::Granted(_)))) {
        request.app.latency.record(proposed.elapsed(), Instant::now());
    }
    let mut value = merge(verdicts, value);
    for (index, terms) in terms {
        if let Some(Err(problem)) = value.get_mut(index) {
            judge::name_cause(problem, &terms);
        }
    }
    Ok(AtRevision { value, revision })
}

/// Adds the policies' refusals to `verdicts`. Returns the clients' turns, and the terms by index.
async fn judge_acquires(
    request: &Request,
    operations: &mut [Operation],
    verdicts: &mut [Verdict],
    renews: bool,
) -> Result<(Vec<Turn>, Vec<(usize, Admitted)>), Fault> {
    request.app.policies.sync(request.node()).await?;
    let mut new = Vec::new();
    for (index, operation) in operations.iter_mut().enumerate() {
        let (Operation::Acquire(acquire), Ok(())) = (operation, &verdicts[index]) else { continue };
        if let Some(cap_ms) = judge::unjudged_cap(request.node(), acquire) {
            acquire.ttl_cap_ms = Some(cap_ms);
            continue;
        }
        let chain = judge::chain(request, acquire);
        // A renewal cannot wait that long.
        if let Some(chain) = chain.as_ref().filter(|_| !renews) {
            judge::await_compile(request, chain).await;
        }
        new.push((index, acquire, chain));
    }
    let bound = new.iter().filter(|(.., chain)| chain.as_ref().is_some_and(Chain::enforces));
    let owners: Vec<_> = bound.map(|(_, acquire, _)| &acquire.owner).collect();
    let turns = request.app.turns.take(&owners).await;
    let (mut admitted, mut terms) = (HashMap::new(), Vec::new());
    for (index, acquire, chain) in new {
        let earlier = admitted.entry(acquire.owner.clone()).or_insert(0);
        if let Some(chain) = chain {
            if !chain.is_empty() {
                // Other requests of this thread wait for one chain at most.
                tokio::task::yield_now().await;
            }
            let judged = judge::acquire(request, chain, acquire, 0, *earlier).await;
            verdicts[index] = judged.map(|its| terms.push((index, its)));
        }
        *earlier += u32::from(verdicts[index].is_ok());
    }
    Ok((turns, terms))
}
