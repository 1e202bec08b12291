//! The changes of bindings. The audit has them even if the leader has crashed in their minute.

use crate::journal::row::{Change, Changed};
use leasehold_core::command::Action;
use leasehold_core::outcome::AuditResult;
use leasehold_node::date_of;
use leasehold_node::{AuditEntry, Node};

/// Every open dashboard causes this read every two seconds.
const RECORDS_MAX: usize = 1_000;

/// Replaces what the journal has of bindings, as far back as the audit was read.
pub(crate) async fn mark_bindings(node: &Node, changes: &mut Vec<Change>) {
    let Ok(entries) = node.local_audit(RECORDS_MAX).await else { return };
    let read_from_ms = entries.last().map_or(u64::MAX, |oldest| date_of(oldest.at_ms));
    changes.retain(|it| !matches!(it.what, Changed::Binding(_)) || it.at_ms < read_from_ms);
    changes.extend(entries.iter().filter_map(binding_change));
}

fn binding_change(entry: &AuditEntry) -> Option<Change> {
    let Action::ChangeCatalog { action, target } = &entry.record.order.action else { return None };
    if !action.ends_with("_binding") || entry.record.result != AuditResult::Done {
        return None;
    }
    // The target begins with the name, and no name has a space.
    let name = target.split(' ').next()?.to_owned();
    Some(Change { at_ms: date_of(entry.at_ms), what: Changed::Binding(name) })
}
