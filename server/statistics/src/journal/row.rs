//! What the journal knows of a stretch of time, and its bytes in the file and between nodes. The
//! order of fields and variants is the format.

use super::coverage::Span;
use super::entry::{Entry, Kind};
use super::fold::{Room, fold};
use super::pace::Pace;
use super::tier::{MINUTE_MS, Tier};
use crate::figures::{Domains, Holds, Service, Tally};
use crate::places::Configured;
use crate::verdicts::Verdicts;
use leasehold_node::JournalFault;
use leasehold_wire::api::Window;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The first byte of a row and of a message; postcard follows. A file in another format is replaced,
/// and a member with another format counts as missing.
const FORMAT: u8 = 1;
/// Before release 0.8.0 every node noted an election, each at the time when it learnt of it.
const SAME_CHANGE_MS: u64 = 2_000;

/// What has happened to the cluster itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Changed {
    Start(u64),
    Stop(u64),
    Leader(u64),
    /// Only release 0.5 stores it. Readers take it from the audit.
    Binding(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) at_ms: u64,
    pub(crate) what: Changed,
}

/// Sums can be added up, over time and over nodes.
#[derive(Default)]
pub(crate) struct Sum {
    pub(crate) changes: Vec<Change>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) domains: Domains,
    pub(crate) service: Service,
    pub(crate) verdicts: Verdicts,
}

/// A [`Sum`] whose large parts are decoded only by a reader that needs them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Row<'a> {
    /// Only a segment has one.
    pub(crate) span: Option<Span>,
    pub(crate) changes: Vec<Change>,
    /// The kinds among its entries.
    pub(crate) kinds: Vec<Kind>,
    /// The domains in which it counts events without their names. `None` stands for any.
    pub(crate) others_in: Vec<Option<String>>,
    pub(crate) entry_bytes: &'a [u8],
    figure_bytes: &'a [u8],
    /// What follows the row: the verdicts since release 0.7.0, and then the pace of its span since
    /// 0.8.0. A release neither writes nor reads what later releases have added.
    #[serde(skip)]
    later_bytes: &'a [u8],
}

/// What one run has recorded within one minute. Once it is sealed, it never changes.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    /// A [`Row`].
    pub(crate) bytes: Arc<[u8]>,
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![FORMAT]).unwrap_or_default()
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, JournalFault> {
    decode_start(bytes).map(|(value, _rest)| value)
}

/// For a value that earlier releases did not append.
pub(super) fn decode_or_default<'a, T: Deserialize<'a> + Default>(
    bytes: &'a [u8],
) -> Result<T, JournalFault> {
    if bytes.is_empty() { Ok(T::default()) } else { decode(bytes) }
}

/// Encodes `value`, and behind it the holds of its `tallies`.
pub(crate) fn encode_with_holds<'a>(
    value: &impl Serialize,
    tallies: impl Iterator<Item = &'a Tally>,
) -> Vec<u8> {
    let holds: Vec<&Holds> = tallies.map(|tally| &tally.holds).collect();
    [encode(value), encode(&holds)].concat()
}

/// Reads the output of [`encode_with_holds`], or of [`encode`].
pub(crate) fn decode_with_holds<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    tallies_of: fn(&mut T) -> Vec<&mut Tally>,
) -> Result<T, JournalFault> {
    let (mut value, rest) = decode_start(bytes)?;
    let holds: Vec<Holds> = decode_or_default(rest)?;
    for (tally, holds) in tallies_of(&mut value).into_iter().zip(holds) {
        tally.holds = holds;
    }
    Ok(value)
}

/// Also returns the bytes that follow the value.
pub(super) fn decode_start<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), JournalFault> {
    let value = bytes.strip_prefix(&[FORMAT]).and_then(|it| postcard::take_from_bytes(it).ok());
    value.ok_or_else(|| JournalFault::Damaged("a row has an unknown format".to_owned()))
}

/// Leaves each election once, and the newest changes of each kind. The oldest comes first.
pub(crate) fn tidy(changes: &mut Vec<Change>) {
    changes.sort_by_key(|change| change.at_ms);
    let mut last_election: Option<Change> = None;
    changes.retain(|change| {
        if !matches!(change.what, Changed::Leader(_)) {
            return true;
        }
        let is_repeated = last_election.as_ref().is_some_and(|last| {
            last.what == change.what && change.at_ms - last.at_ms < SAME_CHANGE_MS
        });
        if !is_repeated {
            last_election = Some(change.clone());
        }
        !is_repeated
    });
    changes.sort_by_key(|change| Reverse(change.at_ms));
    let mut counts = HashMap::new();
    changes.retain(|change| {
        let count = counts.entry(std::mem::discriminant(&change.what)).or_insert(0);
        *count += 1;
        *count <= Window::CHANGES_MAX
    });
    changes.sort_by(|one, other| (one.at_ms, &one.what).cmp(&(other.at_ms, &other.what)));
}

impl Sum {
    pub(crate) fn add(&mut self, row: &Row<'_>) -> Result<(), JournalFault> {
        let (domains, service) = row.figures()?;
        self.entries.extend(row.entries()?);
        self.changes.extend_from_slice(&row.changes);
        self.domains.merge(&domains, Tally::merge);
        self.service.merge(&service);
        self.verdicts.merge(&row.verdicts()?);
        Ok(())
    }

    /// Brings it within its bounds, and encodes it.
    pub(crate) fn pack(
        &mut self,
        span: Option<Span>,
        room: Room,
        configured: &Configured,
    ) -> Vec<u8> {
        tidy(&mut self.changes);
        self.entries = fold(std::mem::take(&mut self.entries), room);
        self.domains.cap(configured);
        self.verdicts.cap();
        let others = self.entries.iter().filter(|entry| entry.is_others());
        let others_in: BTreeSet<_> = others.map(|it| it.domain().map(str::to_owned)).collect();
        let mut kinds = Vec::new();
        for entry in &self.entries {
            if !kinds.contains(&entry.kind) {
                kinds.push(entry.kind);
            }
        }
        let row = encode(&Row {
            span,
            changes: self.changes.clone(),
            kinds,
            others_in: others_in.into_iter().collect(),
            entry_bytes: &encode(&self.entries),
            figure_bytes: &encode_with_holds(
                &(&self.domains, &self.service),
                self.domains.tallies.values(),
            ),
            later_bytes: &[],
        });
        let pace = span.map(|span| encode(&span.pace));
        [row, encode(&self.verdicts), pace.unwrap_or_default()].concat()
    }

    pub(crate) fn segment(&mut self, span: Span, configured: &Configured) -> Segment {
        Segment { span, bytes: self.pack(Some(span), Room::DETAILED, configured).into() }
    }
}

impl<'a> Row<'a> {
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, JournalFault> {
        let (row, later_bytes) = decode_start(bytes)?;
        Ok(Self { later_bytes, ..row })
    }

    fn pace(&self) -> Result<Pace, JournalFault> {
        if self.later_bytes.is_empty() {
            return Ok(Pace::Unmarked);
        }
        decode_or_default(decode_start::<Verdicts>(self.later_bytes)?.1)
    }

    pub(crate) fn verdicts(&self) -> Result<Verdicts, JournalFault> {
        if !self.later_bytes.is_empty() {
            return decode(self.later_bytes);
        }
        let (_, service) = self.figures()?;
        Ok(Verdicts { has_uncounted: service.has_evaluated(), ..Verdicts::default() })
    }

    pub(crate) fn entries(&self) -> Result<Vec<Entry>, JournalFault> {
        decode(self.entry_bytes)
    }

    pub(crate) fn figures(&self) -> Result<(Domains, Service), JournalFault> {
        decode_with_holds(self.figure_bytes, |(domains, _): &mut (Domains, Service)| {
            domains.tallies.values_mut().collect()
        })
    }
}

impl Segment {
    /// Checks what a member has sent, so that nothing unreadable reaches the file.
    pub(crate) fn received(bytes: &[u8]) -> Option<Self> {
        let row = Row::read(bytes).ok()?;
        row.entries().and(row.figures()).and(row.verdicts()).ok()?;
        let span = Span { pace: row.pace().ok()?, ..row.span? };
        let latest_ms = Tier::Minute.floor(span.from_ms).checked_add(MINUTE_MS)?;
        let is_in_one_minute = span.from_ms < span.to_ms && span.to_ms <= latest_ms;
        is_in_one_minute.then(|| Self { span, bytes: bytes.into() })
    }
}
