//! Test support: entries, and nodes on given clocks that share no more than their bytes.

use super::absence::{Absence, absences, outages};
use super::coverage::Role;
use super::entry::{Entry, Event, Names};
use super::filter::Filter;
use super::list;
use super::period::{Forgotten, Grid, Period, Round};
use super::row::Segment;
use super::store::{Store, View};
use super::writer::Writer;
use crate::merge::Merged;
use crate::recorder::Recorder;
use crate::report::Selection;
use crate::series::Operations;
use crate::{Cause, Measure, Subject};
use leasehold_core::{ClientId, Owner, Principal, ResourceName, Token};
use leasehold_node::{EndedWait, Ending, JournalFault, JournalFile};
use leasehold_wire::api::{Journal, RefusalKind};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn denial(resource: &str, client: &str, at_ms: u64) -> Entry {
    let resource = ResourceName::parse(resource).expect("a name");
    let client = ClientId::parse(client).expect("a name");
    Entry::new(refusal(RefusalKind::Policy, ""), Names::of(&resource, &client), at_ms)
}

pub(crate) fn refusal(kind: RefusalKind, reason: &'static str) -> Event {
    Event::Refusal { kind, reason: reason.into(), code: "".into(), operation: None, rule: None }
}

pub(crate) fn concern(code: &'static str, node: Option<u64>) -> Event {
    Event::Concern { code: code.into(), node, domain: None, binding: None }
}

pub(crate) fn timings() -> Selection {
    Selection { domain: None, timings: true, verdicts: false }
}

pub(crate) fn acquire(recorder: &Recorder, domain: &str, micros: u64) {
    recorder.served(Some(domain), &[(Measure::Acquire, Duration::from_micros(micros))]);
}

pub(crate) fn refuse(recorder: &Recorder, resource: &str, client: &str, problem: &Value) {
    let mut whole = json!({ "type": "", "title": "", "status": 400, "detail": "" });
    for (field, value) in problem.as_object().expect("some fields of a problem") {
        whole[field] = value.clone();
    }
    let problem = serde_json::from_value(whole).expect("a problem");
    recorder.refused(&Subject::parse(resource, client), &Cause::of(&problem));
}

pub(crate) fn wait(recorder: &Recorder, resource: &str, waited: Duration) {
    let resource = ResourceName::parse(resource).expect("a name");
    let client = ClientId::parse("waiter").expect("a name");
    let owner = Owner { principal: Principal::anonymous(), client };
    let wait = EndedWait { waited, outcome: Ok(Token(1)), behind: None };
    recorder.ended(&resource, &owner, Ending::Wait(wait));
}

/// One run of a node.
pub(crate) struct Member {
    pub(crate) store: Arc<Store>,
    pub(crate) recorder: Recorder,
    pub(crate) writer: Writer,
}

impl Member {
    pub(crate) fn start(node: u64, dir: &Path, max_bytes: u64, now_ms: u64) -> Self {
        let member = Self::without_leader(node, dir, max_bytes, now_ms);
        member.recorder.take_role(Role::Leader, now_ms);
        member
    }

    fn without_leader(node: u64, dir: &Path, max_bytes: u64, now_ms: u64) -> Self {
        let store = Arc::new(Store::new(JournalFile::new(dir, max_bytes)));
        let metrics = Operations::new(&prometheus::Registry::new()).expect("new names");
        let recorder = Recorder::new(node, now_ms, metrics, Arc::clone(&store));
        Self { writer: Writer::new(Arc::clone(&store)), store, recorder }
    }

    /// The next run of this node, with all that this one has sealed, and without a leader.
    pub(crate) fn restart(&self, now_ms: u64) -> Self {
        let node = self.recorder.run().node;
        let next = Self::without_leader(node, "/nonexistent".as_ref(), 64 << 20, now_ms);
        self.store.unsaved().into_iter().for_each(|segment| _ = next.store.add(segment));
        next
    }

    fn absences(&self, now_ms: u64) -> Vec<Absence> {
        absences(&self.store.contents().coverage, self.recorder.run(), 0, now_ms)
    }

    /// Does what a new leader does with the answers of these members.
    pub(crate) fn record_outages(&self, answering: &[&Self], voters: usize, now_ms: u64) {
        let told = Vec::from_iter(answering.iter().flat_map(|member| member.absences(now_ms)));
        self.recorder.add_to_timeline(&outages(&told, voters, answering.len() == voters));
    }

    pub(crate) fn record_crashes(&self) {
        let coverage = self.store.contents().coverage;
        self.recorder.add_to_timeline(&coverage.unclean_ends(self.recorder.run(), 0));
    }

    /// Takes all that it lacks of another member's segments.
    pub(crate) fn catch_up(&mut self, other: &Self) {
        self.writer.save().expect("it is saved");
        loop {
            let missing = other.store.missing_in(&self.store.contents().coverage);
            if missing.is_empty() {
                return;
            }
            for bytes in missing {
                assert!(self.store.add(Segment::received(&bytes).expect("a segment")));
            }
            self.writer.save().expect("it is saved");
        }
    }

    pub(crate) fn read<T>(
        &self,
        period: Period,
        now_ms: u64,
        look: impl Fn(&View<'_>, Grid, &Round) -> Result<T, JournalFault>,
    ) -> Result<T, Forgotten> {
        let mut round = Round::default();
        round.drafts.push(self.recorder.draft(now_ms));
        round.absences = self.absences(now_ms);
        let read =
            self.store.read(&round.drafts, |view| match Grid::of(period, view, &round, now_ms) {
                Ok(grid) => look(view, grid, &round).map(Ok),
                Err(forgotten) => Ok(Err(forgotten)),
            });
        read.expect("it is read")
    }

    pub(crate) fn list(&self, period: Period, now_ms: u64, filter: &Filter) -> Journal {
        let read = self.read(period, now_ms, |view, grid, round| {
            list::events(view, &grid, round, filter, &[])
        });
        read.expect("it is kept").merged()
    }

    pub(crate) fn figures(&self, period: Period, now_ms: u64, selection: &Selection) -> Merged {
        self.read(period, now_ms, |view, grid, round| Merged::of_rows(view, grid, round, selection))
            .expect("it is kept")
    }
}
