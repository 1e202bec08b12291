//! Checks that the files of a data directory belong to the same node, and that none is an older
//! copy.
//!
//! Each file has passed its own checks by now. A member whose log may have lost entries starts with
//! a [`PossibleLoss`], which lasts until a leader has refilled the log. A sole voter has nobody to
//! refill its log, so it refuses to start if another file proves that entries are lost.
//!
//! The *watermark* is a small file that records how far the log has been acknowledged, and its
//! content is called the *marks*. An *incarnation* is a random number that is created with a node's
//! log. The other files store it too, which shows whose files they are.

use super::{OpenError, probe};
use crate::codec::{Marks, SlotHead};
use crate::log_end::{GrantPause, PossibleLoss};
use crate::storage::log::{self, Found};
use crate::storage::wal::End;
use crate::storage::{history, state, watermark};
use crate::types::{LogId, Membership, Payload};
use leasehold_core::LockTable;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use std::io;
use std::path::Path;

/// A table with one row in each redb file: the incarnation of the log that the file belongs to. It
/// reveals a file from another node.
pub(crate) const OWNER: TableDefinition<'_, (), u128> = TableDefinition::new("owner");
/// A lower bound on the size of an acquire in the log. Every token needs an acquire, so a log file
/// of `n` bytes cannot have issued more than `n / TOKEN_BYTES_MIN` tokens.
const TOKEN_BYTES_MIN: u64 = 16;
/// After a possible loss, new grants may have to wait until the lost leases have run out. This is
/// how long they wait if the watermark knows no recent TTL.
///
/// This is a compromise. A minute outlasts the usual TTLs, while the longest TTL that the default
/// limits allow would stop all grants for a day.
const TTL_UNKNOWN_MS: u64 = 60_000;

/// What `state.redb` holds.
#[derive(Default)]
pub(crate) struct StateFile {
    pub(crate) owner: Option<u128>,
    pub(crate) snapshot: Option<(SlotHead, LockTable)>,
}

/// What `history.redb` holds.
#[derive(Clone, Copy)]
pub(crate) struct HistoryFile {
    pub(crate) owner: Option<u128>,
    /// The log index up to which the history is complete.
    pub(crate) upto: u64,
}

impl StateFile {
    /// Reads and verifies `state.redb` without changing it. Refuses a snapshot whose command
    /// version (the format of log entries) is higher than `knows`, the highest that this release
    /// supports.
    pub(crate) fn read(dir: &Path, node: Option<u64>, knows: u16) -> Result<Self, OpenError> {
        let path = dir.join(state::FILE);
        let (owner, loaded) = probe::probe(&path, |db| {
            Ok::<_, state::slots::StateFileError>((
                owner(db)?,
                state::slots::load_known(db, knows)?,
            ))
        })?;
        let snapshot = loaded.map_err(|needs| OpenError::outdated(path, needs, knows))?;
        // Earlier releases did not store an owner in the file. In that case, use the incarnation
        // that the snapshot's membership lists for this node.
        let members = snapshot.as_ref().map(|(head, _)| head.meta.last_membership.membership());
        let member = members.and_then(|members| members.get_node(&node?));
        Ok(Self { owner: owner.or(member.map(|member| member.incarnation)), snapshot })
    }
}

impl HistoryFile {
    /// Reads and verifies `history.redb` without changing it.
    pub(crate) fn read(dir: &Path) -> Result<Self, OpenError> {
        probe::probe(&dir.join(history::FILE), |db| {
            Ok::<_, redb::Error>(Self { owner: owner(db)?, upto: history::tables::check(db)? })
        })
    }
}

fn owner(db: &Database) -> Result<Option<u128>, redb::Error> {
    match db.begin_read()?.open_table(OWNER) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(table?.get(())?.map(|owner| owner.value())),
    }
}

/// Stores `incarnation` as the owner of a redb file, unless the file already has an owner.
pub(super) fn claim(db: &Database, incarnation: u128) -> Result<(), redb::Error> {
    if owner(db)?.is_none() {
        let txn = db.begin_write()?;
        txn.open_table(OWNER)?.insert((), incarnation)?;
        txn.commit()?;
    }
    Ok(())
}

/// Finds files that belong to another node. Returns each file's name, and whether its incarnation
/// differs from the one that most files have.
///
/// In a tie, the incarnation of the earlier file in the list counts as the right one. A file that
/// has no incarnation is never flagged.
pub(crate) fn strangers(
    log: Option<&Found>,
    marks: Option<&Marks>,
    state: Option<&StateFile>,
    history: Option<HistoryFile>,
) -> [(&'static str, bool); 4] {
    let owners = [
        (log::FILE, log.map(|log| log.contents.incarnation)),
        (watermark::FILE, marks.map(|marks| marks.incarnation)),
        (state::FILE, state.and_then(|state| state.owner)),
        (history::FILE, history.and_then(|history| history.owner)),
    ];
    let named: Vec<u128> = owners.iter().filter_map(|(_, owner)| *owner).collect();
    let majority = most_frequent(&named);
    owners.map(|(name, owner)| (name, owner.is_some() && owner != majority))
}

/// The value that occurs most often. In a tie, the earliest wins.
fn most_frequent(values: &[u128]) -> Option<u128> {
    let occurrences = |value: &u128| values.iter().filter(|other| *other == value).count();
    // Reversed, because `max_by_key` returns the last of equal maxima.
    values.iter().copied().rev().max_by_key(occurrences)
}

/// What has been read from the files of a data directory, before any of them is changed.
pub(super) struct Files<'a> {
    pub(super) dir: &'a Path,
    pub(super) node: u64,
    pub(super) log: &'a Found,
    pub(super) marks: Option<Marks>,
    pub(super) state: &'a StateFile,
    pub(super) history: HistoryFile,
}

impl Files<'_> {
    /// Checks that the files fit together, and returns the marks with which the node starts. These
    /// include any possible loss of entries.
    pub(super) fn check(&self) -> Result<Marks, OpenError> {
        self.check_owners()?;
        if let Some(found) = self.log.contents.node.filter(|found| *found != self.node) {
            return Err(OpenError::OtherNode {
                path: self.dir.to_owned(),
                found,
                asked: self.node,
            });
        }
        let unreadable = |cause| {
            probe::refused(&self.dir.join(log::FILE), "the Raft log (WAL) is damaged", cause)
        };
        let marks = self.next_marks().map_err(unreadable)?;
        self.check_snapshot(&marks)?;
        if let Some(proof) = self.proof_of_loss()
            && !self.has_other_voters().map_err(unreadable)?
        {
            let last = self.log.contents.last().map_or(0, |id| id.index);
            let what = format!(
                "the Raft log ends at entry {last}, but {proof}: the end of this file is damaged, \
                 or the file is older than the other files"
            );
            return Err(self.refuse(log::FILE, what));
        }
        Ok(marks)
    }

    fn check_owners(&self) -> Result<(), OpenError> {
        let files =
            strangers(Some(self.log), self.marks.as_ref(), Some(self.state), Some(self.history));
        let strange = files.into_iter().find(|(_, is_strange)| *is_strange);
        let what = "this file belongs to another node or cluster than the other files in the data \
            directory";
        strange.map_or(Ok(()), |(name, _)| Err(self.refuse(name, what.to_owned())))
    }

    /// Refuses a history, snapshot or log that is older than the other files allow.
    ///
    /// A snapshot becomes valid only after the history is durable up to its last entry, and a vote
    /// of at least its term is saved. The log is purged only after that. So no crash can leave a
    /// history or a vote behind the snapshot, or a snapshot behind the purge.
    fn check_snapshot(&self, marks: &Marks) -> Result<(), OpenError> {
        let last = self.state.snapshot.as_ref().and_then(|(head, _)| head.meta.last_log_id);
        let snapshot = last.map_or(0, |id| id.index);
        let upto = self.history.upto;
        let (name, what) = if upto < snapshot {
            (
                history::FILE,
                format!(
                    "the lock history ends at log entry {upto}, but the snapshot reaches entry \
                 {snapshot}"
                ),
            )
        } else if let Some(purged) = self.log.contents.purged.filter(|id| Some(*id) > last) {
            let what = format!(
                "the snapshot ends at log entry {snapshot}, but the Raft log begins only after \
                 entry"
            );
            (state::FILE, format!("{what} {}", purged.index))
        } else if let Some((last, vote)) = last.zip(marks.vote)
            && last.leader_id.term > vote.leader_id.term
        {
            (log::FILE, "the Raft log ends in an earlier term than the snapshot".to_owned())
        } else {
            return Ok(());
        };
        Err(self.refuse(name, what + ": this file is damaged, or older than the other files"))
    }

    /// If the watermark or the history reaches further than the log, returns a phrase that says so,
    /// for an error message.
    ///
    /// The caller refuses to start only as a sole voter. With other voters, a leader can refill the
    /// log, and an interrupted snapshot transfer can leave the history ahead without any loss.
    fn proof_of_loss(&self) -> Option<String> {
        let last = self.log.contents.last();
        let marked = self.marks.as_ref().and_then(|marks| marks.end.last);
        match marked.filter(|marked| Some(*marked) > last) {
            Some(marked) => Some(format!("entry {} was acknowledged", marked.index)),
            None => (self.history.upto > last.map_or(0, |id| id.index))
                .then(|| format!("the lock history reaches entry {}", self.history.upto)),
        }
    }

    /// Whether the cluster has a voter other than this node, according to the latest membership in
    /// the log, or else to that of the snapshot.
    fn has_other_voters(&self) -> io::Result<bool> {
        let head = self.state.snapshot.as_ref().map(|(head, _)| head);
        let mut members: Option<Membership> =
            head.map(|head| head.meta.last_membership.membership().clone());
        let from = head.and_then(|head| head.meta.last_log_id).map_or(0, |id| id.index + 1);
        self.log.walk(from, |entry| {
            if let Payload::Membership(newer) = entry.payload {
                members = Some(newer);
            }
        })?;
        Ok(members.is_some_and(|members| !members.voter_ids().eq([self.node])))
    }

    /// Computes the marks with which the node starts: the stored ones, updated from the log and the
    /// snapshot.
    ///
    /// The marks get a [`PossibleLoss`] if the log ends before the watermark, or if it has entries
    /// and its end is uncertain. A possible loss from an earlier start is kept, because a restart
    /// does not bring the entries back.
    fn next_marks(&self) -> io::Result<Marks> {
        let contents = &self.log.contents;
        let mut marks = self.marks.clone().unwrap_or_default();
        self.raise_bounds(&mut marks)?;
        if let Some(possible_loss) = self.possible_loss(&marks) {
            marks.end.possible_loss = Some(merge_losses(marks.end.possible_loss, possible_loss));
        }
        marks.end.last = self.last_synced();
        // Take the newer of the two votes. If the log has lost a vote, that vote was still cast,
        // and forgetting it could let this node vote twice in one term.
        let vote = if marks.vote > contents.vote { marks.vote } else { contents.vote };
        Ok(Marks {
            incarnation: contents.incarnation,
            node: self.node,
            vote,
            boot: watermark::boot(),
            closed: true,
            failed: false,
            ..marks
        })
    }

    /// Raises the bounds on tokens and TTLs to cover the snapshot and the entries after the
    /// watermark.
    fn raise_bounds(&self, marks: &mut Marks) -> io::Result<()> {
        if let Some((_, table)) = &self.state.snapshot {
            // Add one token for each waiter. Its acquire is already in the snapshot, so it can get
            // a token without another acquire in the log.
            let highest_token = table.last_token().0 + table.counts().tickets as u64;
            marks.token = marks.token.max(highest_token);
        }
        let first_uncounted = marks.end.last.map_or(0, |id| id.index + 1);
        self.log.walk(first_uncounted, |entry| marks.count(&entry))?;
        Ok(())
    }

    /// Describes the acknowledged entries that the log may lack. `None` if the log is trusted.
    fn possible_loss(&self, marks: &Marks) -> Option<PossibleLoss> {
        let last = self.log.contents.last();
        let is_behind = marks.end.last > last;
        let may_be_cut = last.is_some() && self.is_end_uncertain();
        if !is_behind && !may_be_cut {
            return None;
        }
        // The last lost entry is known only if the watermark is exact and ahead of the log. After a
        // power cut the watermark itself may be behind, so even later entries may have been
        // acknowledged.
        let upto = if is_behind && marks.is_exact() { marks.end.last } else { None };
        Some(PossibleLoss {
            upto,
            has_vote: self.marks.is_some(),
            cost: self.bounds_of_loss(marks),
        })
    }

    /// Whether the log may have had synced entries after the last one that can be read.
    fn is_end_uncertain(&self) -> bool {
        match (&self.log.wal.end, &self.marks) {
            // The bad frame may be a write that was torn before its sync, but it looks the same as
            // a synced frame that was damaged later.
            (End::BadFrame, _) => true,
            // If the watermark is missing, nothing shows whether the log is an older copy. The
            // exception is a directory of an earlier release, which wrote no watermark. It is
            // recognised by a history file without an owner.
            (_, None) => self.history.owner.is_some(),
            (End::Mark, Some(_)) => false,
            // Without an end mark, the end is certain only if the watermark shows that the node
            // stopped cleanly at exactly this entry.
            (End::Unmarked, Some(marks)) => {
                !marks.closed || marks.end.last != self.log.contents.last()
            }
        }
    }

    /// The token floor and the length of the grant pause that make it safe to go on without the
    /// lost entries.
    ///
    /// The floor is above every token that a full log file could have issued, and the pause lasts
    /// for the longest recent TTL.
    fn bounds_of_loss(&self, marks: &Marks) -> GrantPause {
        let lost_tokens_max = self.log.wal.file_bytes() / TOKEN_BYTES_MIN;
        let ttl_ms = match marks.recent_ttl_ms() {
            0 => TTL_UNKNOWN_MS,
            recent_ms => recent_ms,
        };
        GrantPause { floor: marks.token + lost_tokens_max, ttl_ms }
    }

    /// The last entry that is known to be synced: the lower of the log's end and the watermark.
    ///
    /// An entry beyond the watermark may be only in the kernel's cache, until starting the log
    /// syncs it.
    fn last_synced(&self) -> Option<LogId> {
        let last = self.log.contents.last();
        match &self.marks {
            Some(marks) => marks.end.last.min(last),
            None => last,
        }
    }

    fn refuse(&self, name: &str, what: String) -> OpenError {
        OpenError::Refused { path: self.dir.join(name), what, cause: None }
    }
}

/// Combines a possible loss with an earlier one that no leader has repaired yet.
fn merge_losses(earlier: Option<PossibleLoss>, new: PossibleLoss) -> PossibleLoss {
    let Some(earlier) = earlier else { return new };
    PossibleLoss {
        // The last lost entry is known only if it is known for both losses.
        upto: new.upto.zip(earlier.upto).map(|(new, old)| new.max(old)),
        // Keep the earlier value. If the watermark was missing at the first loss, the one written
        // since then does not contain the vote that may have been lost.
        has_vote: earlier.has_vote,
        cost: new.cost.max(earlier.cost),
    }
}
