//! The changes of bindings in a window. They come from the audit, which outlives a leader.

use leasehold_core::command::Action;
use leasehold_core::outcome::AuditResult;
use leasehold_node::{AuditEntry, Node};
use leasehold_wire::api::{Change, ChangeKind, Time, Window};

/// Every open dashboard causes this read every two seconds.
const RECORDS_MAX: usize = 1_000;

/// Replaces what the nodes remember of bindings, as far back as the audit was read.
pub(crate) async fn mark_bindings(node: &Node, window: &mut Window) {
    let Ok(entries) = node.local_audit(RECORDS_MAX).await else { return };
    let read_from = Time(entries.get(RECORDS_MAX - 1).map_or(0, |oldest| oldest.at_ms));
    window.changes.retain(|change| change.kind != ChangeKind::Binding || change.at < read_from);

    let in_window = entries.iter().filter(|entry| entry.at_ms >= window.from.0);
    let newest: Vec<_> = in_window.filter_map(binding_change).take(Window::CHANGES_MAX).collect();
    window.changes.extend(newest.into_iter().rev());
    window.changes.sort_by_key(|change| change.at);
}

fn binding_change(entry: &AuditEntry) -> Option<Change> {
    let Action::ChangeCatalog { action, target } = &entry.record.order.action else { return None };
    if !action.ends_with("_binding") || entry.record.result != AuditResult::Done {
        return None;
    }
    // The target begins with the name, and no name has a space.
    let name = target.split(' ').next()?.to_owned();
    Some(Change { at: Time(entry.at_ms), kind: ChangeKind::Binding, name })
}
