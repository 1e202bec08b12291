//! What the journal knows of a stretch of time, and how that is encoded in the file and between
//! nodes.
//!
//! A [`Sum`] is the decoded form, and a [`Row`] the encoded form. A row is either a [`Segment`],
//! which is one node's record of at most a minute, or the sum of all segments of a longer time.
//!
//! The encoding is postcard, which has no field names. So a change of any stored type needs a new
//! [`FORMAT`] and a migration.

use super::coverage::Span;
use super::entry::Entry;
use super::fold::{Room, fold};
use super::tier::{MINUTE_MS, Tier};
use super::timeline::{ClusterEvent, Timeline};
use crate::figures::{Domains, Service, Tally};
use crate::places::Configured;
use crate::verdicts::Verdicts;
use leasehold_node::JournalFault;
use leasehold_wire::api::JournalKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The first byte of a row and of a message, which postcard data follows. A member that uses
/// another format counts as missing.
pub(super) const FORMAT: u8 = 2;

/// The events and figures of a stretch of time. Rows can be added to it, of any time and node.
#[derive(Default)]
pub(crate) struct Sum {
    pub(crate) timeline: Timeline,
    pub(crate) entries: Vec<Entry>,
    pub(crate) domains: Domains,
    pub(crate) service: Service,
    pub(crate) verdicts: Verdicts,
}

/// A [`Sum`] whose large parts are decoded only by a reader that needs them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Row<'a> {
    /// The process and the time that a segment covers. It is `None` for a sum of segments.
    pub(crate) span: Option<Span>,
    pub(crate) events: Vec<ClusterEvent>,
    /// The kinds of the row's entries, so that a reader can skip the row without decoding them.
    pub(crate) kinds: BTreeSet<JournalKind>,
    /// The domains in which the row counts events without their names. `None` stands for any
    /// domain.
    pub(crate) others_in: BTreeSet<Option<String>>,
    pub(crate) entry_bytes: &'a [u8],
    figure_bytes: &'a [u8],
    verdict_bytes: &'a [u8],
}

/// What one process of a node has recorded within one minute. Once the node has sealed (closed) a
/// segment, its content never changes.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    pub(crate) events: Vec<ClusterEvent>,
    /// An encoded [`Row`].
    pub(crate) bytes: Arc<[u8]>,
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, vec![FORMAT]).unwrap_or_default()
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, JournalFault> {
    let value = bytes.strip_prefix(&[FORMAT]).and_then(|rest| postcard::from_bytes(rest).ok());
    value.ok_or_else(|| JournalFault::Damaged("a row has an unknown format".to_owned()))
}

impl Sum {
    pub(crate) fn add(&mut self, row: &Row<'_>) -> Result<(), JournalFault> {
        let (domains, service) = row.figures()?;
        self.entries.extend(row.entries()?);
        self.timeline.add(&row.events);
        self.domains.merge(&domains, Tally::merge);
        self.service.merge(&service);
        self.verdicts.merge(&row.verdicts()?);
        Ok(())
    }

    /// Reduces the sum to the size limits of a row, and encodes it. `room` limits the entries, and
    /// the `configured` domains are preferred if there are too many domains.
    pub(crate) fn pack(
        &mut self,
        span: Option<Span>,
        room: Room,
        configured: &Configured,
    ) -> Vec<u8> {
        self.entries = fold(std::mem::take(&mut self.entries), room);
        self.domains.cap(configured);
        self.verdicts.cap();
        self.encode(span)
    }

    pub(super) fn encode(&self, span: Option<Span>) -> Vec<u8> {
        let groups = self.entries.iter().filter_map(Entry::group);
        encode(&Row {
            span,
            events: self.timeline.events().to_vec(),
            kinds: self.entries.iter().map(|entry| entry.event.kind()).collect(),
            others_in: groups.map(|group| group.domain.clone()).collect(),
            entry_bytes: &encode(&self.entries),
            figure_bytes: &encode(&(&self.domains, &self.service)),
            verdict_bytes: &encode(&self.verdicts),
        })
    }

    pub(crate) fn segment(&mut self, span: Span, configured: &Configured) -> Segment {
        let bytes = self.pack(Some(span), Room::DETAILED, configured).into();
        Segment { span, events: self.timeline.events().to_vec(), bytes }
    }
}

impl<'a> Row<'a> {
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, JournalFault> {
        decode(bytes)
    }

    pub(crate) fn verdicts(&self) -> Result<Verdicts, JournalFault> {
        decode(self.verdict_bytes)
    }

    pub(crate) fn entries(&self) -> Result<Vec<Entry>, JournalFault> {
        decode(self.entry_bytes)
    }

    pub(crate) fn figures(&self) -> Result<(Domains, Service), JournalFault> {
        decode(self.figure_bytes)
    }
}

impl Segment {
    /// Decodes and checks a segment that a member has sent, so that nothing unreadable reaches the
    /// file.
    pub(crate) fn received(bytes: &[u8]) -> Option<Self> {
        let row = Row::read(bytes).ok()?;
        row.entries().and(row.figures()).and(row.verdicts()).ok()?;
        let span = row.span?;
        let latest_ms = Tier::Minute.floor(span.from_ms).checked_add(MINUTE_MS)?;
        let is_in_one_minute = span.from_ms < span.to_ms && span.to_ms <= latest_ms;
        is_in_one_minute.then(|| Self { span, events: row.events, bytes: bytes.into() })
    }
}
