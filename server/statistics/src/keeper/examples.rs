//! Builds two lists from the entries of the journal (the stored events of the last week): the
//! recent refusals of `/v1/refusals`, and the grants of `/v1/stale-holders`, which are grants that
//! a client has used after their end.

use crate::journal::entry::{Entry, Event};
use crate::journal::filter::{Filter, Found};
use crate::journal::fold::choose;
use crate::journal::period::{Grid, Round};
use crate::journal::store::View;
use crate::stale;
use leasehold_node::JournalFault;
use leasehold_wire::api::{
    Code, JournalKind, Refusal, RefusalKind, StaleHolder, StaleHolders, Time,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The kinds under which the journal lists refusals.
pub(crate) const REFUSALS: [JournalKind; 4] =
    [JournalKind::Shed, JournalKind::Denial, JournalKind::Timeout, JournalKind::Refusal];

/// Selects among the refusals.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RefusalFilter {
    /// Selects only the refusals of this kind.
    pub kind: Option<RefusalKind>,
    /// Selects only the refusals that this policy caused.
    pub policy: Option<String>,
    /// Selects only the refusals that this binding caused.
    pub binding: Option<String>,
}

/// The newest refusals since `from_ms`. Failed accesses (401 and 403 for a credential) are left
/// out, and so are the entries that only count refusals without their names.
pub(crate) fn refusals(
    view: &View<'_>,
    grid: &Grid,
    from_ms: u64,
    filter: &Filter,
    only: &RefusalFilter,
) -> Result<Vec<Refusal>, JournalFault> {
    let is_wanted = |kind| REFUSALS.contains(&kind);
    let mut entries = filter.find(view, grid, filter.has_name(), &is_wanted)?.entries;
    entries.retain(|entry| {
        let Event::Refusal { kind, rule, .. } = &entry.event else { return false };
        let policy = rule.as_ref().and_then(|rule| rule.policy.as_ref());
        only.kind.is_none_or(|wanted| wanted == *kind)
            && only.policy.as_ref().is_none_or(|wanted| policy == Some(wanted))
            && only.binding.as_deref().is_none_or(|wanted| entry.event.binding() == Some(wanted))
            && entry.until_ms >= from_ms
            && !entry.is_counting()
    });
    entries.sort_by_key(|entry| Reverse(entry.until_ms));
    Ok(entries.into_iter().take(filter.limit).filter_map(refusal).collect())
}

fn refusal(entry: Entry) -> Option<Refusal> {
    let Event::Refusal { kind, ref code, .. } = entry.event else { return None };
    let code = Code::ALL.iter().find(|known| known.as_str() == code);
    let code = code.copied().unwrap_or(Code::Internal);
    let listed = entry.into_api();
    Some(Refusal {
        at: listed.until,
        kind,
        reason: listed.reason.unwrap_or_default(),
        code,
        detail: listed.detail.unwrap_or_default(),
        resource: listed.resource,
        client_id: listed.client_id,
        policy: listed.policy,
        version: listed.version,
    })
}

/// Lists each ended grant that was used since `from_ms`, with the counts of its uses.
pub(crate) fn stale_holders(
    view: &View<'_>,
    grid: &Grid,
    from_ms: u64,
    filter: &Filter,
    round: &Round,
) -> Result<StaleHolders, JournalFault> {
    let Found { entries, is_capped } =
        filter.find(view, grid, true, &|kind| kind == JournalKind::StaleHolder)?;
    // By token: an entry that stands for all uses of the grant when `choose` picks the grants to
    // list, and the item for the response.
    let mut grants: BTreeMap<u64, (Entry, StaleHolder)> = BTreeMap::new();
    for entry in entries {
        let Some(holder) = stale::holder_of(&entry) else { continue };
        let (sum, holder) = grants.entry(holder.token).or_insert_with(|| (entry.clone(), holder));
        sum.until_ms = sum.until_ms.max(entry.until_ms);
        // Clear the kind of use, so that `choose` does not group by it.
        sum.event = Event::StaleUse { attempt: "".into(), ended: None };
        holder.at = Time(sum.until_ms);
        stale::count_uses(holder, &entry);
    }
    grants.retain(|_, (sum, _)| sum.until_ms >= from_ms);

    let mut answer = StaleHolders::default();
    answer.total = grants.len() as u64;
    answer.capped = is_capped;
    answer.missing_nodes.clone_from(&round.missing_nodes);
    let chosen = choose(grants.values().map(|(sum, _)| sum.clone()).collect(), filter.limit);
    answer.items.extend(chosen.iter().filter_map(|sum| Some(grants.remove(&sum.token?)?.1)));
    // `started_nodes` lists the nodes whose record lacks a part of the period, because it began
    // later or they crashed as leader. If that part belongs to no particular node, all nodes that
    // have answered are listed.
    answer.started_nodes.extend(grid.gaps.iter().filter(|gap| gap.leader).filter_map(|it| it.node));
    let is_unrecorded =
        from_ms < grid.kept_since_ms || grid.gaps.iter().any(|gap| gap.node.is_none());
    if is_unrecorded {
        answer.started_nodes.extend(&round.nodes);
    }
    answer.started_nodes.sort_unstable();
    answer.started_nodes.dedup();
    Ok(answer)
}
