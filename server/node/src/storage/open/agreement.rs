//! Whether the files of a directory belong to one node and to one moment.
//!
//! Each file is whole by itself here. A member whose log went back starts in doubt, and its leader
//! refills it. A sole voter has nobody to ask: it starts only if nothing proves a loss.

use super::{OpenError, probe};
use crate::codec::{Marks, SlotHead};
use crate::log_end::{Doubt, Hold};
use crate::storage::log::{self, Found};
use crate::storage::wal::End;
use crate::storage::{history, state, watermark};
use crate::types::{Membership, Payload};
use leasehold_core::LockTable;
use redb::{Database, ReadableDatabase, TableDefinition, TableError};
use std::io;
use std::path::Path;

/// The incarnation of the log that a redb file belongs to.
pub(crate) const OWNER: TableDefinition<'_, (), u128> = TableDefinition::new("owner");
/// Every token takes an acquire, which is longer than this.
const TOKEN_BYTES_MIN: u64 = 16;
/// The hold if no TTL is on record.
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
    /// The log index up to which it is complete.
    pub(crate) upto: u64,
}

impl StateFile {
    /// Changes nothing. Refuses a snapshot with commands above version `knows`.
    pub(crate) fn read(dir: &Path, node: Option<u64>, knows: u16) -> Result<Self, OpenError> {
        let path = dir.join(state::FILE);
        let (owner, loaded) = probe::probe(&path, |db| {
            Ok::<_, state::slots::StateFileError>((
                owner(db)?,
                state::slots::load_known(db, knows)?,
            ))
        })?;
        let snapshot = loaded.map_err(|needs| OpenError::outdated(path, needs, knows))?;
        // Earlier releases name no owner.
        let members = snapshot.as_ref().map(|(head, _)| head.meta.last_membership.membership());
        let member = members.and_then(|members| members.get_node(&node?));
        Ok(Self { owner: owner.or(member.map(|member| member.incarnation)), snapshot })
    }
}

impl HistoryFile {
    /// Changes nothing.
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

/// Names the owner of a file that has none.
pub(super) fn claim(db: &Database, incarnation: u128) -> Result<(), redb::Error> {
    if owner(db)?.is_none() {
        let txn = db.begin_write()?;
        txn.open_table(OWNER)?.insert((), incarnation)?;
        txn.commit()?;
    }
    Ok(())
}

/// Each file's name, and whether it is strange: whether it names another incarnation than most
/// files do. Of equals the first counts.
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
    let named = || owners.iter().filter_map(|(_, owner)| *owner).rev();
    let ours = named().max_by_key(|one| named().filter(|other| other == one).count());
    owners.map(|(name, owner)| (name, owner.is_some() && owner != ours))
}

/// The files of a directory, read and unchanged.
pub(super) struct Files<'a> {
    pub(super) dir: &'a Path,
    pub(super) node: u64,
    pub(super) log: &'a Found,
    pub(super) marks: Option<Marks>,
    pub(super) state: &'a StateFile,
    pub(super) history: HistoryFile,
}

impl Files<'_> {
    /// Returns the marks to start with.
    pub(super) fn check(&self) -> Result<Marks, OpenError> {
        self.check_owners()?;
        if let Some(found) = self.log.contents.node.filter(|found| *found != self.node) {
            return Err(OpenError::OtherNode {
                path: self.dir.to_owned(),
                found,
                asked: self.node,
            });
        }
        let unreadable = |cause| probe::refused(&self.dir.join(log::FILE), "it is damaged", cause);
        let marks = self.next_marks().map_err(unreadable)?;
        self.check_snapshot(&marks)?;
        if let Some(proof) = self.proof_of_loss()
            && !self.has_other_voters().map_err(unreadable)?
        {
            let last = self.log.contents.last().map_or(0, |id| id.index);
            let what = format!(
                "it ends at entry {last}, and {proof}: its end is damaged, or it is older than the \
                 other files"
            );
            return Err(self.refuse(log::FILE, what));
        }
        Ok(marks)
    }

    fn check_owners(&self) -> Result<(), OpenError> {
        let files =
            strangers(Some(self.log), self.marks.as_ref(), Some(self.state), Some(self.history));
        let strange = files.into_iter().find(|(_, is_strange)| *is_strange);
        let what = "it belongs to another node or cluster than the other files";
        strange.map_or(Ok(()), |(name, _)| Err(self.refuse(name, what.to_owned())))
    }

    /// A snapshot becomes valid after the history and the vote are durable up to it, and the log is
    /// purged only after that.
    fn check_snapshot(&self, marks: &Marks) -> Result<(), OpenError> {
        let last = self.state.snapshot.as_ref().and_then(|(head, _)| head.meta.last_log_id);
        let (snapshot, upto) = (last.map_or(0, |id| id.index), self.history.upto);
        let (name, what) = if upto < snapshot {
            (history::FILE, format!("it ends at log entry {upto}, and the snapshot at {snapshot}"))
        } else if let Some(purged) = self.log.contents.purged.filter(|id| Some(*id) > last) {
            let what = format!("it ends at log entry {snapshot}, and the log begins after");
            (state::FILE, format!("{what} {}", purged.index))
        } else if let Some((last, vote)) = last.zip(marks.vote)
            && last.leader_id.term > vote.leader_id.term
        {
            (log::FILE, "it ends in an earlier term than the snapshot".to_owned())
        } else {
            return Ok(());
        };
        Err(self.refuse(name, what + ": it is damaged, or older than the other files"))
    }

    /// On a member, an interrupted transfer also leaves snapshot or history ahead of the log.
    fn proof_of_loss(&self) -> Option<String> {
        let last = self.log.contents.last();
        let marked = self.marks.as_ref().and_then(|marks| marks.end.last);
        match marked.filter(|marked| Some(*marked) > last) {
            Some(marked) => Some(format!("entry {} was acknowledged", marked.index)),
            None => (self.history.upto > last.map_or(0, |id| id.index))
                .then(|| format!("the history at {}", self.history.upto)),
        }
    }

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

    /// Brings the marks up to date with log and snapshot, and adds any doubt about the log's end.
    fn next_marks(&self) -> io::Result<Marks> {
        let (contents, mut marks) = (&self.log.contents, self.marks.clone().unwrap_or_default());
        let (last, marked) = (contents.last(), marks.end.last);
        if let Some((_, table)) = &self.state.snapshot {
            marks.token = marks.token.max(table.last_token().0 + table.counts().tickets as u64);
        }
        self.log.walk(marked.map_or(0, |id| id.index + 1), |entry| marks.count(&entry))?;

        let is_unsure = match self.log.wal.end {
            End::BadFrame => true,
            // Without its watermark, a log may be an older one. Earlier releases wrote none, and no
            // end mark and no owner either.
            _ if self.marks.is_none() => self.history.owner.is_some(),
            End::Mark => false,
            End::Unmarked => !(marks.closed && marked == last),
        };
        if marked > last || (is_unsure && last.is_some()) {
            let floor = marks.token + self.log.wal.file_bytes() / TOKEN_BYTES_MIN;
            let ttl_ms = Some(marks.recent_ttl_ms()).filter(|ms| *ms > 0).unwrap_or(TTL_UNKNOWN_MS);
            let upto = marked.filter(|_| marked > last && marks.is_exact());
            let mut doubt =
                Doubt { upto, has_vote: self.marks.is_some(), cost: Hold { floor, ttl_ms } };
            if let Some(earlier) = marks.end.doubt {
                doubt.upto = upto.zip(earlier.upto).map(|(new, old)| new.max(old));
                doubt.has_vote = earlier.has_vote;
                doubt.cost = doubt.cost.max(earlier.cost);
            }
            marks.end.doubt = Some(doubt);
        }
        // A vote that the log has lost was cast all the same.
        let vote = if marks.vote > contents.vote { marks.vote } else { contents.vote };
        // The last frame may only be in the cache until the log has started.
        marks.end.last = if self.marks.is_some() { marked.min(last) } else { last };
        let (incarnation, node, boot) = (contents.incarnation, self.node, watermark::boot());
        Ok(Marks { incarnation, node, vote, boot, closed: true, failed: false, ..marks })
    }

    fn refuse(&self, name: &str, what: String) -> OpenError {
        OpenError::Refused { path: self.dir.join(name), what, cause: None }
    }
}
