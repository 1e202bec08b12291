//! Converts a journal of format 1, which releases 0.5 to 0.8 wrote, to format 2.
//!
//! The rows are converted in place, a few at a time, so that the file keeps its size. Each row
//! begins with its format, and the table of contents comes last, so an interrupted conversion goes
//! on at the next start.
//!
//! Format 1 stored neither crashes nor times without a leader. A node records its old crashes when
//! it starts, as it does with any crash. Of such an outage, the stops, starts and gaps remain.

use super::coverage::{Coverage, End, Role, Run, Span, due_ms};
use super::entry::{Entry, Event, GrantEnd, Group, Names, OUT_OF_SCOPE, Rule};
use super::row::{FORMAT, Row, Segment, Sum, encode};
use super::store::{CONTENTS, Contents};
use super::tier::{MINUTE_MS, Tier};
use super::timeline::{ClusterEvent, Timeline, What};
use crate::figures::{Domains, Holds, Reason, Service, Tally};
use crate::histogram::Histogram;
use crate::verdicts::Verdicts;
use leasehold_core::{ClientId, ResourceName};
use leasehold_node::{JournalFault, JournalFile, JournalKey};
use leasehold_wire::api::RefusalKind;
use leasehold_wire::api::journal::JournalOperation;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The most bytes that one transaction converts. The smallest file has several times that free.
const BATCH_BYTES: usize = 256 << 10;

/// Converts the journal of an earlier release, if there is one, and puts it in the place of `own`.
/// After a rollback both exist, and the converted one is then returned for [`drain`].
pub(super) fn adopt(own: &JournalFile) -> Option<JournalFile> {
    let old = own.of_first_format()?;
    let fault = match convert(&old) {
        Ok(()) if own.bytes() > 0 => return Some(old),
        Ok(()) => old.rename_to(own).err()?,
        Err(fault) => fault,
    };
    tracing::warn!(%fault, "journal.redb of the earlier release is not taken over");
    if matches!(fault, JournalFault::Damaged(_)) {
        let _ = old.remove();
    }
    None
}

/// Passes the segments of a converted journal to `save`, and deletes it.
pub(super) fn drain(
    old: &JournalFile,
    mut save: impl FnMut(&[Segment]) -> Result<(), JournalFault>,
) -> Result<(), JournalFault> {
    in_batches(old, CONTENTS, |rows| {
        save(&Vec::from_iter(rows.iter().filter_map(|(_, bytes)| Segment::received(bytes))))
    })?;
    old.remove()
}

/// Opens the file, and converts what is left to convert.
fn convert(file: &JournalFile) -> Result<(), JournalFault> {
    file.open()?;
    let mut timeline = Timeline::default();
    in_batches(file, Tier::Minute.keys(0..0).start, |mut rows| {
        for (_, bytes) in &mut rows {
            if bytes.first() != Some(&FORMAT) {
                *bytes = row(bytes)?;
            }
            timeline.add(&Row::read(bytes)?.events);
        }
        file.write(&rows, &[])
    })?;
    let old = file.read(|rows| rows.get(CONTENTS))?.flatten();
    match old.filter(|bytes| bytes.first() != Some(&FORMAT)) {
        Some(bytes) => file.write(&[(CONTENTS, encode(&contents(&bytes, timeline)?))], &[]),
        None => Ok(()),
    }
}

/// Passes the rows from the key `next` on to `take`, which may write to the file.
fn in_batches(
    file: &JournalFile,
    mut next: JournalKey,
    mut take: impl FnMut(Vec<(JournalKey, Vec<u8>)>) -> Result<(), JournalFault>,
) -> Result<(), JournalFault> {
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        file.read(|rows| {
            rows.visit(next..(u8::MAX, 0, 0, 0), &mut |key, row| {
                batch.push((key, row.to_vec()));
                bytes += row.len();
                Ok(if bytes < BATCH_BYTES {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            })
        })?;
        let Some((last, _)) = batch.last() else { return Ok(()) };
        next = (last.0, last.1, last.2, last.3 + 1);
        take(batch)?;
    }
}

/// Takes one value from the start of `bytes`. Later releases appended values to those of earlier ones.
fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, JournalFault> {
    let read = bytes.strip_prefix(&[1]).and_then(|rest| postcard::take_from_bytes(rest).ok());
    let (value, rest) =
        read.ok_or_else(|| JournalFault::Damaged("an old row is unreadable".into()))?;
    *bytes = rest;
    Ok(value)
}

fn take_if_there<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<Option<T>, JournalFault> {
    (!bytes.is_empty()).then(|| take(bytes)).transpose()
}

#[derive(Deserialize)]
struct OldContents {
    spans: Vec<OldSpan>,
    since_ms: Option<u64>,
    settled_ms: u64,
    floors_ms: [u64; 3],
}

fn contents(mut bytes: &[u8], timeline: Timeline) -> Result<Contents, JournalFault> {
    let OldContents { spans, since_ms, settled_ms, floors_ms } = take(&mut bytes)?;
    let mut paces = take_if_there::<Vec<Pace>>(&mut bytes)?.unwrap_or_default().into_iter();
    let spans = spans.into_iter().map(|span| span.with(paces.next())).collect();
    Ok(Contents { coverage: Coverage { spans, since_ms, settled_ms }, timeline, floors_ms })
}

#[derive(Deserialize)]
struct OldSpan {
    run: Run,
    from_ms: u64,
    to_ms: u64,
    role: Role,
    end: Option<End>,
}

/// The first two sealed a segment each minute, and the others every 5 s.
#[derive(Clone, Copy, Deserialize)]
enum Pace {
    Unmarked,
    Idle,
    Busy,
    Leaving,
    Frozen,
}

impl OldSpan {
    fn with(self, pace: Option<Pace>) -> Span {
        let Self { run, from_ms, to_ms, role, end } = self;
        let (due_ms, mark) = match pace {
            None | Some(Pace::Unmarked | Pace::Idle) => {
                (Tier::Minute.floor(to_ms) + MINUTE_MS, None)
            }
            Some(Pace::Busy) => (due_ms(to_ms), None),
            Some(Pace::Leaving) => (due_ms(to_ms), Some(End::Removal)),
            Some(Pace::Frozen) => (due_ms(to_ms), Some(End::Freeze)),
        };
        Span { run, from_ms, to_ms, role, end: end.or(mark), due_ms }
    }
}

#[derive(Deserialize)]
struct OldRow<'a> {
    span: Option<OldSpan>,
    changes: Vec<(u64, Changed<'a>)>,
    _kinds: Vec<Kind>,
    _others_in: Vec<Option<&'a str>>,
    entry_bytes: &'a [u8],
    figure_bytes: &'a [u8],
}

#[derive(Deserialize)]
enum Changed<'a> {
    Start(u64),
    Stop(u64),
    Leader(u64),
    /// The audit log has these too.
    Binding(#[expect(dead_code, reason = "it must be skipped")] &'a str),
}

#[derive(Deserialize)]
struct OldTally {
    requests: u64,
    expired: u64,
    refused: BTreeMap<Reason, u64>,
    timings: [Histogram; 4],
}

fn row(mut bytes: &[u8]) -> Result<Vec<u8>, JournalFault> {
    let mut old: OldRow<'_> = take(&mut bytes)?;
    let mut sum = Sum::default();
    (sum.domains, sum.service) = figures(old.figure_bytes)?;
    let uncounted = Verdicts { has_uncounted: sum.service.has_evaluated(), ..Verdicts::default() };
    sum.verdicts = take_if_there(&mut bytes)?.unwrap_or(uncounted);
    let pace = take_if_there(&mut bytes)?;

    let mut events = Vec::new();
    for (at_ms, changed) in old.changes {
        events.push(match changed {
            Changed::Start(node) => What::Start(node).at(at_ms),
            Changed::Stop(node) => What::Stop(node).at(at_ms),
            Changed::Leader(node) => What::Election(node).at(at_ms),
            Changed::Binding(_) => continue,
        });
    }
    for entry in take::<Vec<OldEntry>>(&mut old.entry_bytes)? {
        match entry.standstill() {
            Some(event) => events.push(event),
            None => sum.entries.push(entry.into_entry()),
        }
    }
    sum.timeline.add(&events);
    Ok(sum.encode(old.span.map(|span| span.with(pace))))
}

fn figures(mut bytes: &[u8]) -> Result<(Domains, Service), JournalFault> {
    let (old, capped, service): (BTreeMap<String, OldTally>, bool, Service) = take(&mut bytes)?;
    let mut holds = take_if_there::<Vec<Holds>>(&mut bytes)?.unwrap_or_default().into_iter();
    let tallies =
        old.into_iter().map(|(domain, OldTally { requests, expired, refused, timings })| {
            let holds = holds.next().unwrap_or_default();
            (domain, Tally { requests, expired, refused, timings, holds })
        });
    Ok((Domains { tallies: tallies.collect(), capped }, service))
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
enum Kind {
    Concern,
    StaleHolder,
    Expiry,
    Wait,
    GaveUp,
    Refusal(RefusalKind),
}

#[derive(Deserialize)]
enum OldNames {
    Of { resource: Option<ResourceName>, client: Option<ClientId>, node: Option<u64> },
    Others(Option<String>),
}

#[derive(Deserialize)]
struct OldEntry {
    kind: Kind,
    reason: String,
    at_ms: u64,
    until_ms: u64,
    count: u64,
    names: OldNames,
    took_ms: Option<u64>,
    behind: Option<ClientId>,
    /// An error's code, how a grant ended, `silent`, or a counting entry's names as two lines.
    code: String,
    /// A counting entry has its patterns here as two lines. A failed access has further lines with
    /// its principal, and with a lock outside its scope.
    detail: String,
    token: Option<u64>,
    /// When a stale holder's grant ended, a refusal's operation, or `u64::MAX` for "scattered".
    ended_at_ms: Option<u64>,
    rule: Option<Box<Rule>>,
}

impl OldEntry {
    fn standstill(&self) -> Option<ClusterEvent> {
        let OldNames::Of { node: Some(node), .. } = self.names else { return None };
        let is_standstill = self.kind == Kind::Concern && self.reason == "standstill";
        is_standstill.then(|| What::Standstill(node).during(self.at_ms..self.until_ms))
    }

    fn into_entry(mut self) -> Entry {
        let (mut names, node) = match std::mem::replace(&mut self.names, OldNames::Others(None)) {
            OldNames::Of { resource, client, node } => (Names::Of { resource, client }, node),
            OldNames::Others(domain) => (Names::Counted(Box::new(self.take_group(domain))), None),
        };
        let event = self.take_event(&mut names, node);
        let Self { at_ms, until_ms, count, took_ms, behind, token, detail, .. } = self;
        Entry {
            event,
            names,
            at_ms,
            until_ms,
            count,
            took_ms,
            behind,
            token,
            detail,
            last_outage_at_ms: 0,
        }
    }

    fn take_group(&mut self, domain: Option<String>) -> Group {
        let lines = |text: &mut String| {
            let text = std::mem::take(text);
            text.split_once('\n').map(|(lock, client)| (lock.to_owned(), client.to_owned()))
        };
        let (lock, client) = lines(&mut self.code).unwrap_or_default();
        let is_scattered = self.ended_at_ms.take_if(|mark| *mark == u64::MAX).is_some();
        Group { domain, lock, client, patterns: lines(&mut self.detail), is_scattered }
    }

    fn take_last_line(&mut self) -> Option<String> {
        let line = self.detail.split_off(self.detail.rfind('\n')? + 1);
        self.detail.pop();
        Some(line)
    }

    fn take_event(&mut self, names: &mut Names, node: Option<u64>) -> Event {
        use JournalOperation::{Acquire, Other, Release, Renew};
        let operation = |index| [Acquire, Renew, Release, Other].get(index as usize).copied();
        let operation = self.ended_at_ms.and_then(operation);
        let (reason, code) = (self.reason.clone().into(), self.code.clone().into());
        match (self.kind, node) {
            (Kind::Concern, Some(member)) if self.code == "silent" => Event::Silence { member },
            (Kind::Concern, _) => {
                let domain = self.keep_subject(names);
                let binding = self.rule.take().and_then(|rule| rule.binding);
                Event::Concern { code: reason, node, domain, binding }
            }
            (Kind::StaleHolder, _) => Event::StaleUse {
                attempt: reason,
                ended: self.ended_at_ms.map(|at_ms| GrantEnd { how: code, at_ms }),
            },
            (Kind::Expiry, _) => Event::Expiry,
            (Kind::Wait, _) => Event::Wait,
            (Kind::GaveUp, _) => Event::GaveUp { how: reason },
            _ if ["unauthenticated", "not_permitted", OUT_OF_SCOPE].contains(&&*self.reason) => {
                let lock = if self.reason == OUT_OF_SCOPE { self.take_last_line() } else { None };
                let foreign_lock = lock.and_then(|name| ResourceName::parse(&name).ok());
                Event::Access { reason, operation, principal: self.take_last_line(), foreign_lock }
            }
            (Kind::Refusal(kind), _) => {
                Event::Refusal { kind, reason, code, operation, rule: self.rule.take() }
            }
        }
    }

    /// Returns a concern's domain, and drops the names that were only its latest examples. Those
    /// that it was about stood in its first sentence.
    fn keep_subject(&self, names: &mut Names) -> Option<String> {
        let Names::Of { resource, client } = names else { return None };
        let domain = resource.as_ref().map(|name| name.domain().to_owned());
        let claim = self.detail.split(". ").next().unwrap_or_default();
        resource.take_if(|name| !claim.contains(&format!("`{name}`")));
        client.take_if(|name| !claim.contains(&format!("`{name}`")));
        domain
    }
}
