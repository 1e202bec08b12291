//! Backups that earlier releases can read.
//!
//! Version 7 of the commands stores the calendar, which a backup needs only while stamps are ahead of
//! their dates, and approvals, which a restore ends with their tickets.
//! Version 6 stores nothing, and version 5 nothing until a semaphore is used.
//! Version 4 stores audit records, which version 3 can hold by their names. So a
//! backup is of version 3 at most, unless a domain has a share, or a binding an exception or a way
//! to count. What version 2 stores is only for display, so a backup for release 0.1.0 restores the
//! same locks and tokens without it. Version 3 stores nothing before the first write of the catalog.
//! After that there is no such backup: it would lack the catalog.

use crate::change::{ChangeKind, action_name};
use crate::codec::{self, DecodeError};
use crate::storage::history::Parcel;
use leasehold_core::catalog::Catalog;
use leasehold_core::command::{Action, LeftHow, PolicyVerdict, Stage};
use leasehold_core::row::Row;
use leasehold_core::{Approval, Calendar, Command, Frozen};
use std::sync::Arc;

/// The command version of a backup of `state`, if possible one that the `first_release` can read.
pub(super) fn command_version(state: &Frozen, first_release: bool) -> u16 {
    let needed = if state.command_version() > Command::SEVENTH {
        state.command_version()
    } else if state.head().date_ms() < state.head().at_ms {
        Command::SEVENTH
    } else if state.head().has_used_permits {
        Command::FIFTH
    } else if state.has_shares() || has_new_binding(state.catalog()) {
        Command::FOURTH
    } else if first_release && state.catalog().version() == 0 {
        Command::FIRST
    } else {
        Command::THIRD
    };
    needed.min(state.command_version())
}

/// An earlier release would ignore these fields, and enforce another rule. They are left out of the
/// JSON unless they are set.
fn has_new_binding(catalog: &Catalog) -> bool {
    let mut bindings = catalog.iter().filter(|(key, _)| key.starts_with("binding/"));
    bindings.any(|(_, json)| {
        let json = String::from_utf8_lossy(json);
        json.contains(r#""except":["#) || json.contains(r#""count_by":""#)
    })
}

/// An earlier release would show the notes as a part of the verdict.
fn drop_notes(verdicts: &mut Option<Arc<[PolicyVerdict]>>) {
    for one in verdicts.iter_mut().flat_map(Arc::make_mut) {
        one.verdict = one.word().into();
    }
}

pub(super) fn row(mut row: Row, command_version: u16) -> Option<Row> {
    match &mut row {
        _ if command_version >= Command::SEVENTH => {}
        Row::Outdating(_) => return None,
        Row::Ticket(ticket) => {
            let ticket = Arc::make_mut(ticket);
            ticket.approval = Approval::default();
            ticket.called = false;
        }
        _ => {}
    }
    match &mut row {
        _ if command_version >= Command::FOURTH => {}
        Row::Grant(grant) => drop_notes(&mut Arc::make_mut(grant).policies),
        Row::Ticket(ticket) => drop_notes(&mut Arc::make_mut(ticket).policies),
        _ => {}
    }
    match &mut row {
        Row::Head(head) if command_version < Command::SEVENTH => {
            head.command_version = command_version;
            head.calendar = Calendar::default();
        }
        _ if command_version > Command::FIRST => {}
        Row::Lease(lease) => lease.address = None,
        Row::Grant(grant) => Arc::make_mut(grant).address = None,
        Row::Ticket(ticket) => Arc::make_mut(ticket).address = None,
        _ => {}
    }
    Some(row)
}

pub(super) fn history(parcel: &mut Parcel, command_version: u16) -> Result<(), DecodeError> {
    if command_version >= Command::FOURTH {
        return Ok(());
    }
    let is_first = command_version == Command::FIRST;
    for bytes in &mut parcel.records {
        let mut record = codec::decode_record(&std::mem::take(bytes))?;
        let grant = Arc::make_mut(&mut record.grant);
        drop_notes(&mut grant.policies);
        if is_first {
            (grant.address, record.renewed_at_ms, record.lease_metadata) = (None, None, None);
        }
        codec::encode_record(&record, bytes);
    }
    for (first, bytes) in &mut parcel.changes {
        let mut changes = codec::decode_changes(*first, &std::mem::take(bytes))?;
        for change in &mut changes {
            match &mut change.kind {
                ChangeKind::Left { how: how @ LeftHow::Denied, .. } => *how = LeftHow::TimedOut,
                ChangeKind::Granted { policies, .. } => drop_notes(policies),
                _ => {}
            }
        }
        codec::encode_changes(&changes, bytes);
    }
    for (_, bytes) in &mut parcel.audits {
        let (at_ms, mut record) = codec::decode_audit(&std::mem::take(bytes))?;
        match &mut record.order.action {
            // The result of the record still says that it was done.
            Action::ChangeCluster { stage: stage @ Stage::Done, .. } if is_first => {
                *stage = Stage::Begun;
            }
            Action::PauseGrants { .. }
            | Action::ResumeGrants
            | Action::ChangeCatalog { .. }
            | Action::RefuseCatalog { .. }
                if is_first =>
            {
                continue;
            }
            Action::RefuseCatalog { action, target } => {
                let (action, target) = (Arc::clone(action), Arc::clone(target));
                record.order.action = Action::ChangeCatalog { action, target };
            }
            pause @ (Action::PauseGrants { .. } | Action::ResumeGrants) => {
                let action = action_name(pause).into();
                *pause = Action::ChangeCatalog { action, target: "cluster".into() };
            }
            _ => {}
        }
        codec::encode_audit(at_ms, &record, bytes);
    }
    parcel.audits.retain(|(_, bytes)| !bytes.is_empty());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Change;
    use leasehold_core::{ClientId, ResourceName};

    #[test]
    fn an_earlier_release_reads_of_a_denied_waiter_that_it_timed_out() {
        let block = |how| {
            let resource = ResourceName::parse("r").expect("a name");
            let kind =
                ChangeKind::Left { resource, client: ClientId::parse("c").expect("a name"), how };
            let mut bytes = Vec::new();
            codec::encode_changes(&[Change { revision: 7, at_ms: 1, kind }], &mut bytes);
            vec![(7, bytes)]
        };
        let mut parcel = Parcel { changes: block(LeftHow::Denied), ..Parcel::default() };
        history(&mut parcel, Command::THIRD).expect("it decodes");
        assert_eq!(parcel.changes, block(LeftHow::TimedOut));
    }

    #[test]
    fn an_earlier_release_reads_a_verdict_without_its_notes() {
        let plain =
            PolicyVerdict { name: "p".into(), version: "1".into(), verdict: "allow".into() };
        let mut verdicts = Some([plain.clone().annotated(&["note".to_owned()], true)].into());
        drop_notes(&mut verdicts);
        assert_eq!(verdicts.as_deref(), Some(&[plain][..]));
    }
}
