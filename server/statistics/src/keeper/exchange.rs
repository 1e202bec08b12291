//! What the members tell each other.
//!
//! A node offers each segment to all members when it seals it. A node that has missed some tells
//! what it has, and gets the rest from whoever has that. A reader also gets the *drafts*, which are
//! the segments that are not sealed yet.

use super::{Keeper, Shared};
use crate::journal::coverage::{Coverage, Role, Span};
use crate::journal::entry::Entry;
use crate::journal::pace::Pace;
use crate::journal::period::Round;
use crate::journal::row::{Segment, decode, encode};
use crate::report::{Question, Report};
use leasehold_node::Topic;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Offers bring nearly all segments, so this only repairs what a partition or a restart has missed.
const CATCH_UP_EVERY: Duration = Duration::from_secs(10);
/// A reader waits no longer for the segments that this node has missed.
const CATCH_UP_FOR_READER: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Message<'a> {
    Offer(&'a [u8]),
    /// Asks for a [`Fetched`].
    Fetch {
        has: Coverage,
        wants_draft: bool,
    },
    /// Asks for a [`Report`].
    Steps(Question),
    /// Asks for the time and the verdicts of a [`Report`]. Releases before 0.7.0 do not answer.
    Verdicts(Question),
    /// This member is about to be removed. Releases before 0.8.0 do not answer.
    Removing(u64),
}

#[derive(Serialize, Deserialize)]
struct Fetched<'a> {
    now_ms: u64,
    #[serde(borrow)]
    segments: Vec<&'a [u8]>,
    draft: Option<&'a [u8]>,
}

impl Shared {
    pub(super) fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        let steady_ms = self.recorder.clock.steady_ms();
        match decode(message).ok()? {
            Message::Offer(bytes) => {
                let segment = Segment::received(bytes)?;
                // A follower counts only the requests that it refuses, but is in use with its leader.
                let Span { role, pace, run, .. } = segment.span;
                if role == Role::Leader && pace == Pace::Busy && run.node != self.id {
                    self.recorder.note_use();
                }
                // It is saved with this node's next segment, because each save syncs the log's disk.
                self.store.add(segment);
                Some(Vec::new())
            }
            Message::Removing(member) => {
                self.recorder.before_removal(member, steady_ms);
                Some(Vec::new())
            }
            Message::Fetch { has, wants_draft } => {
                // The draft comes first. If it is sealed meanwhile, the answer has it twice.
                let draft = wants_draft.then(|| self.recorder.draft(steady_ms));
                let segments = self.store.missing_in(&has);
                Some(encode(&Fetched {
                    now_ms: self.recorder.now_ms(),
                    segments: segments.iter().map(Vec::as_slice).collect(),
                    draft: draft.as_ref().map(|draft| &*draft.bytes),
                }))
            }
            Message::Steps(question) => Some(self.recorder.report(&question, steady_ms)?.encode()),
            Message::Verdicts(question) => {
                Some(encode(&self.recorder.verdicts(&question, steady_ms)?))
            }
        }
    }
}

impl Keeper {
    /// Saves this node's new segments, and offers them to the members. What a cancelled call has
    /// not offered is left for the next.
    pub(super) async fn publish(&self) {
        for segment in self.shared.recorder.unoffered() {
            // A silent member delays each offer, and must not delay what is sealed meanwhile.
            self.shared.saver.save();
            self.node.reports(Topic::Journal, encode(&Message::Offer(&segment.bytes))).await;
            self.shared.recorder.offered(segment.span);
        }
    }

    /// Takes over the record of a member, whose offers will be refused once it is removed.
    pub(crate) async fn before_removal(&self, member: u64) {
        let Shared { recorder, saver, .. } = &*self.shared;
        self.node.reports(Topic::Journal, encode(&Message::Removing(member))).await;
        // Afterwards, nothing else tells whether the member had crashed.
        if self.fetch(false).await.missing_nodes.contains(&member) {
            recorder.note(Entry::of_silence(member, recorder.now_ms()));
        }
        self.publish().await;
        saver.save();
    }

    /// It never returns.
    pub(super) async fn keep_catching_up(&self) {
        let saver = &self.shared.saver;
        saver.opened().await;
        loop {
            let saving = self.fetch(false).await.saving;
            if let Some(request) = saving {
                saver.tried(request).await;
            }
            // What cannot be saved would be fetched again and again.
            if saving.is_none() || saver.concern().is_some() {
                tokio::time::sleep(CATCH_UP_EVERY).await;
            }
        }
    }

    /// Readers share a round that began after they had asked.
    pub(super) async fn current(&self) -> Arc<Round> {
        let asked = Instant::now();
        self.shared.saver.opened().await;
        let mut last = self.last_round.lock().await;
        if let Some((began, round)) = &*last
            && *began > asked
        {
            return Arc::clone(round);
        }
        let began = Instant::now();
        let mut round = self.fetch(true).await;
        // An answer has only the oldest of the segments that this node lacks, so a node that has just
        // joined or come back would show too low counts.
        while round.was_behind && began.elapsed() < CATCH_UP_FOR_READER {
            self.shared.saver.tried(self.shared.saver.save()).await;
            round = self.fetch(true).await;
        }
        let round = Arc::new(round);
        *last = Some((began, Arc::clone(&round)));
        round
    }

    async fn fetch(&self, wants_draft: bool) -> Round {
        let Shared { store, saver, recorder, .. } = &*self.shared;
        let question = encode(&Message::Fetch { has: store.coverage(), wants_draft });
        let asked_ms = self.node.wall_clock_ms();
        let answers = self.node.reports(Topic::Journal, question).await;
        let leader = self.node.leader();
        let mut round = Round::default();
        for (id, bytes) in &answers {
            let Some(fetched) = bytes.as_deref().and_then(|it| decode::<Fetched<'_>>(it).ok())
            else {
                round.missing_nodes.push(*id);
                continue;
            };
            round.nodes.push(*id);
            round.was_behind |= fetched.segments.len() > 1;
            round.drafts.extend(fetched.draft.and_then(Segment::received));
            let segments = fetched.segments.into_iter().filter_map(Segment::received);
            if segments.filter(|segment| store.add(segment.clone())).count() > 0 {
                round.saving = Some(saver.save());
            }
            if leader == Some(*id) && *id != self.node.id() {
                recorder.clock.hear_leader(fetched.now_ms, asked_ms..=self.node.wall_clock_ms());
            }
        }
        round.silent_leader = leader.filter(|id| round.missing_nodes.contains(id));
        round
    }

    /// The short steps that each member has in its memory; `None` for one that does not answer.
    pub(super) async fn steps(&self, question: Question) -> Vec<(u64, Option<Report>)> {
        let of_verdicts = question.selection.verdicts;
        let message =
            if of_verdicts { Message::Verdicts(question) } else { Message::Steps(question) };
        let answers = self.node.reports(Topic::Journal, encode(&message)).await;
        let read = |bytes: Vec<u8>| {
            if !of_verdicts {
                return Report::decode(&bytes);
            }
            let (now_ms, verdicts) = decode(&bytes).ok()?;
            Some(Report { now_ms, verdicts, ..Report::default() })
        };
        answers.into_iter().map(|(id, bytes)| (id, bytes.and_then(read))).collect()
    }
}
