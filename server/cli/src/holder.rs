//! Formats a holder's name, times, metadata and policy verdicts.

use crate::duration::human;
use crate::output::escape;
use crate::when;
use leasehold_wire::{Holder, Metadata, Mode, PolicyVerdict, WithSlot};

/// The label that a client chose, and its principal if it has one.
pub(crate) fn label(client_id: &str, principal: Option<&String>) -> String {
    match principal {
        Some(principal) => format!("{client_id} ({principal})"),
        None => client_id.to_owned(),
    }
}

/// A remark, and then `name=value` for each pair.
pub(crate) fn note(remark: Option<&str>, attached: &[&Option<Metadata<'_>>]) -> String {
    let word = |text: &str| {
        if text.contains([' ', '=', '"']) { format!("{text:?}") } else { text.to_owned() }
    };
    let pairs = attached.iter().copied().flatten().flat_map(|pairs| &pairs.0);
    let pairs = pairs.map(|(name, value)| format!("{}={}", word(name), word(value)));
    remark.map(str::to_owned).into_iter().chain(pairs).collect::<Vec<_>>().join(" ")
}

pub(crate) fn note_of(holder: &Holder<'_>) -> String {
    note(holder.draining.then_some("draining"), &[&holder.metadata, &holder.lease_metadata])
}

/// `w1 from 10.0.0.7`
pub(crate) fn name(holder: &Holder<'_>) -> String {
    let from = holder.address.as_deref().map(|at| format!(" from {}", escape(at)));
    format!("{}{}", escape(&holder.client_id), from.unwrap_or_default())
}

/// All that is known of a holder beside its name.
pub(crate) fn facts(holder: &Holder<'_>) -> String {
    let mut facts = vec![
        format!("token {}", holder.token),
        mode(holder.mode).to_owned(),
        format!("granted {}", when::ago(holder.granted_at)),
    ];
    facts.extend(holder.renewed_at.map(|at| format!("renewed {}", when::ago(at))));
    facts.extend(holder.expires_in_ms.map(|ms| format!("ends in {}", human(ms))));
    facts.extend(Some(note_of(holder)).filter(|note| !note.is_empty()));
    escape(&facts.join(", "))
}

/// `ttl-limits@2 adjust, hours@1 allow`
pub(crate) fn verdicts(verdicts: &[PolicyVerdict<'_>]) -> String {
    let each = verdicts.iter().map(|one| {
        let notes = (!one.notes.is_empty()).then(|| format!(" ({})", one.notes.join("; ")));
        format!("{}@{} {}{}", one.name, one.version, one.verdict, notes.unwrap_or_default())
    });
    escape(&each.collect::<Vec<_>>().join(", "))
}

/// `slot 2 of 5` for a permit, and the mode for any other grant.
pub(crate) fn slot_or_mode<T>(grant: &WithSlot<T>, its_mode: Mode) -> String {
    match grant.slot.zip(grant.permits) {
        Some((slot, permits)) => format!("slot {slot} of {permits}"),
        None => mode(its_mode).to_owned(),
    }
}

pub(crate) fn mode(mode: Mode) -> &'static str {
    if mode == Mode::Shared { "shared" } else { "exclusive" }
}
