//! The messages with which the members copy each other's journal records.
//!
//! A *segment* is what one node has recorded in at most a minute. When a node *seals* (closes) a
//! segment, it offers it to all members. To repair missed offers, each node also sends its
//! [`Coverage`], the list of the times that it has, and every member responds with the segments
//! that are not in it. One such fetch from all members is a [`Round`]. A round for a reader also
//! brings the *drafts*, which are copies of the segments that are not sealed yet.
//!
//! `Node::reports` sends a message to every member, this node included. The messages are encoded
//! with postcard, so add new variants only at the end.

use super::{Keeper, Shared};
use crate::journal::absence::{Absence, absences};
use crate::journal::coverage::Coverage;
use crate::journal::period::Round;
use crate::journal::row::{Segment, decode, encode};
use crate::report::{Question, Report};
use leasehold_node::Topic;
use leasehold_wire::api::AbsenceCause;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a node fetches missed segments. Offers bring nearly all segments, so this only repairs
/// what was missed in a partition or a restart.
const CATCH_UP_EVERY: Duration = Duration::from_secs(10);
/// For how long a reader starts further rounds to fetch the segments that this node has missed.
const CATCH_UP_FOR_READER: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Message<'a> {
    /// Brings a segment that the sender has just sealed.
    Offer(&'a [u8]),
    /// Asks for a [`Fetched`].
    Fetch { has: Coverage, wants_draft: bool },
    /// Asks for a [`Report`]: the figures of the last minutes, in steps of seconds.
    Steps(Question),
    /// Announces that the member with this id is about to be removed.
    Removing(u64),
}

#[derive(Serialize, Deserialize)]
struct Fetched<'a> {
    /// The sender's journal time. Followers set their journal's clock by the leader's.
    now_ms: u64,
    #[serde(borrow)]
    segments: Vec<&'a [u8]>,
    draft: Option<&'a [u8]>,
    /// They come with the draft, once the sender's file is open.
    absences: Option<Vec<Absence>>,
}

impl Shared {
    /// Handles a member's message. Returns the response, or `None` if the message is not valid.
    pub(super) fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        let steady_ms = self.recorder.clock.steady_ms();
        match decode(message).ok()? {
            Message::Offer(bytes) => {
                // No save is requested here, because each save syncs the disk that also holds the
                // Raft log. The segment is saved together with this node's next own segment.
                self.store.add(Segment::received(bytes)?);
                Some(Vec::new())
            }
            Message::Removing(member) => {
                self.recorder.before_removal(member, steady_ms);
                Some(Vec::new())
            }
            Message::Fetch { has, wants_draft } => {
                // Take the draft first. If its segment is sealed in between, the response has both,
                // and the reader ignores the draft. In the other order it would have neither.
                let draft = wants_draft.then(|| self.recorder.draft(steady_ms));
                let segments = self.store.missing_in(&has);
                let now_ms = self.recorder.now_ms();
                let run = draft.as_ref().filter(|_| self.saver.has_opened()).map(|it| it.span.run);
                let of_run =
                    |run| absences(&self.store.contents().coverage, run, self.served_ms, now_ms);
                Some(encode(&Fetched {
                    now_ms,
                    absences: run.map(of_run),
                    segments: segments.iter().map(Vec::as_slice).collect(),
                    draft: draft.as_ref().map(|draft| &*draft.bytes),
                }))
            }
            Message::Steps(question) => {
                Some(self.recorder.report(&question, steady_ms)?.into_bytes())
            }
        }
    }
}

impl Keeper {
    /// Saves this node's new segments, and offers them to the members. If the call is cancelled,
    /// the next call offers the segments that remain.
    pub(super) async fn publish(&self) {
        for segment in self.shared.recorder.unoffered() {
            // Request a save before every offer. A member that does not answer delays each offer,
            // and that must not delay saving the segments that are sealed meanwhile.
            self.shared.saver.save();
            self.node.reports(Topic::Journal, encode(&Message::Offer(&segment.bytes))).await;
            self.shared.recorder.offered(segment.span);
        }
    }

    /// Fetches the last segments of a member that is about to be removed, because its offers will
    /// be refused afterwards.
    pub(crate) async fn before_removal(&self, member: u64) {
        let Shared { store, recorder, saver, .. } = &*self.shared;
        self.node.reports(Topic::Journal, encode(&Message::Removing(member))).await;
        // Note if the member does not answer. After the removal, nothing else would tell a member
        // that had crashed from a healthy one.
        if self.fetch(false).await.missing_nodes.contains(&member) {
            recorder.record(store.contents().coverage.silence(member).as_slice());
        }
        self.publish().await;
        saver.save();
    }

    /// Fetches missed segments, without a pause for as long as new ones arrive. It never returns.
    pub(super) async fn keep_catching_up(&self) {
        let saver = &self.shared.saver;
        saver.opened().await;
        loop {
            let round = self.fetch(false).await;
            self.record_unclean_ends();
            if let Some(request) = round.saving {
                saver.tried(request).await;
            }
            // Also pause if saving fails, because segments that cannot be saved would be fetched
            // again and again.
            if round.saving.is_none() || saver.concern().is_some() {
                tokio::time::sleep(CATCH_UP_EVERY).await;
            }
        }
    }

    /// A round with drafts that began after this call, so that the reader sees everything that
    /// happened before it asked. Concurrent readers share one round.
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
        // A response has only the oldest of the segments that this node lacks. Without further
        // rounds, a node that has just joined or come back would show counts that are too low.
        while round.was_behind && began.elapsed() < CATCH_UP_FOR_READER {
            self.shared.saver.tried(self.shared.saver.save()).await;
            round = self.fetch(true).await;
        }
        let round = Arc::new(round);
        *last = Some((began, Arc::clone(&round)));
        round
    }

    /// Runs one round, and adds the new segments to the store.
    pub(super) async fn fetch(&self, wants_draft: bool) -> Round {
        let Shared { store, saver, recorder, .. } = &*self.shared;
        let question = encode(&Message::Fetch { has: store.contents().coverage, wants_draft });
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
            if let Some(absences) = fetched.absences {
                round.witnesses.push(*id);
                round.absences.extend(absences);
            }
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
        // A lone node leads even if it is frozen, so only a standstill is an outage.
        if answers.len() == 1 {
            round.absences.retain(|absence| absence.cause != Some(AbsenceCause::Freeze));
        }
        round.silent_nodes = self.node.silent_members();
        round.silent_nodes.retain(|id| round.missing_nodes.contains(id));
        round.silent_leader = leader.filter(|id| round.missing_nodes.contains(id));
        round
    }

    /// Asks each member for its figures of the last minutes, in the steps of seconds that it keeps
    /// in memory. The report is `None` for a member that does not answer.
    pub(super) async fn steps(&self, question: Question) -> Vec<(u64, Option<Report>)> {
        let answers = self.node.reports(Topic::Journal, encode(&Message::Steps(question))).await;
        answers.into_iter().map(|(id, bytes)| (id, bytes.and_then(|it| decode(&it).ok()))).collect()
    }
}
