//! Transfers a snapshot, and the lock history that belongs to it, from the leader to a follower.
//!
//! ```text
//! Snapshot(vote, meta, totals)  ->
//!                               <-  Reach(how far the receiver's history goes)
//! Parcel(rows, last?) ...       ->      as they are stored; at least one
//!                               <-  GoOn ...
//! Chunk(bytes) ...              ->      spooled to a file where they arrive
//!                               <-  GoOn ...
//!                               <-  Snapshot(vote), once all of it is in place
//! ```
//!
//! The *history* is the record of ended grants, audit records and changes. It is sent in batches
//! called *parcels*, and the snapshot itself in *chunks*.
//!
//! If a transfer breaks, the receiver keeps the history that has arrived, and the next attempt
//! continues from there.

use super::client::PeerClient;
use super::connection::{Connection, PeerError};
use crate::codec::{self, Reply, SnapshotRequest};
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::storage::history::{History, Intake, IntakeError, Outgoing, Parcel, Reach};
use crate::storage::state::{Incoming, Snapshot, SnapshotData, SnapshotError};
use crate::types::Vote;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The most snapshot chunks or history parcels that may be unanswered. It is enough to fill a fast
/// link between two cities.
const WINDOW: u32 = 16;
const CONNECTED_WITHIN: Duration = Duration::from_secs(2);
const TAKEN_WITHIN: Duration = Duration::from_secs(30);
/// How long to wait for the response to the last chunk, which comes only after the receiver has
/// verified and installed the snapshot. It is enough for a million locks.
const INSTALLED_WITHIN: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the snapshot could not be read")]
    Read(#[from] SnapshotError),
    #[error("the lock history that is sent with the snapshot could not be read")]
    History(#[from] StorageFault),
    #[error("internal error while reading the snapshot")]
    Lost,
}

/// Sends the snapshot. Returns the receiver's vote once it is installed.
pub(super) async fn send(
    client: &mut PeerClient,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<Vote, SendError> {
    let data = Arc::new(snapshot.snapshot);
    let totals = data.totals();
    let mut connection = client.take(CONNECTED_WITHIN).await?;
    connection
        .send(codec::encode_snapshot(&SnapshotRequest { vote, meta: snapshot.meta, totals }))
        .await?;
    let theirs = match receive_within(&mut connection, TAKEN_WITHIN).await? {
        Reply::Reach(reach) => {
            send_history(&mut connection, &data, reach).await?;
            send_chunks(&mut connection, &data).await?
        }
        // A receiver that knows a newer leader may answer with its vote at once, which ends the
        // transfer.
        Reply::Snapshot(theirs) => theirs,
        _ => return Err(connection.other_answer().into()),
    };
    client.put_back(connection);
    Ok(theirs)
}

async fn send_history(
    connection: &mut Connection,
    data: &Arc<SnapshotData>,
    reach: Reach,
) -> Result<(), SendError> {
    let mut outgoing = outgoing(data, reach).await?;
    let (mut more, mut in_flight) = (true, 0);
    while more || in_flight > 0 {
        if more && in_flight < WINDOW {
            let parcel;
            (outgoing, parcel) = next_parcel(outgoing).await?;
            more = outgoing.as_ref().is_some_and(|outgoing| !outgoing.is_done());
            connection.send(codec::encode_parcel(&parcel)).await?;
            in_flight += 1;
            continue;
        }
        match receive_within(connection, TAKEN_WITHIN).await? {
            Reply::GoOn => in_flight -= 1,
            _ => return Err(connection.other_answer().into()),
        }
    }
    Ok(())
}

/// Prepares to read the part of the history that the receiver lacks, given that its own goes as far
/// as `reach`. Returns `None` for a snapshot without a history.
async fn outgoing(data: &Arc<SnapshotData>, reach: Reach) -> Result<Option<Outgoing>, SendError> {
    let Some(history) = data.history().cloned() else { return Ok(None) };
    let data = Arc::clone(data);
    let head = runtime::blocking(move || data.head()).await.ok_or(SendError::Lost)??;
    Ok(Some(history.outgoing(reach, head)))
}

async fn next_parcel(outgoing: Option<Outgoing>) -> Result<(Option<Outgoing>, Parcel), SendError> {
    let Some(mut outgoing) = outgoing else {
        return Ok((None, Parcel { last: true, ..Parcel::default() }));
    };
    let read = runtime::blocking(move || outgoing.next().map(|parcel| (Some(outgoing), parcel)));
    Ok(read.await.ok_or(SendError::Lost)??)
}

async fn send_chunks(
    connection: &mut Connection,
    data: &Arc<SnapshotData>,
) -> Result<Vote, SendError> {
    let chunks = data.totals().chunks;
    let (mut sent, mut taken) = (0, 0);
    // Each chunk gets one response. The response to the last chunk carries the receiver's vote.
    while taken < chunks {
        while sent < chunks && sent < taken + WINDOW {
            let chunk = read(data, sent).await?;
            connection.send(codec::encode_chunk(&chunk)).await?;
            sent += 1;
        }
        taken += 1;
        let last = taken == chunks;
        match receive_within(connection, if last { INSTALLED_WITHIN } else { TAKEN_WITHIN }).await?
        {
            Reply::Snapshot(theirs) if last => return Ok(theirs),
            Reply::GoOn if !last => {}
            _ => break,
        }
    }
    Err(connection.other_answer().into())
}

async fn receive_within(connection: &mut Connection, within: Duration) -> Result<Reply, PeerError> {
    let response = runtime::timeout_at(runtime::now() + within, connection.receive()).await;
    response.unwrap_or_else(|| Err(connection.silent(within)))
}

async fn read(data: &Arc<SnapshotData>, number: u32) -> Result<Vec<u8>, SendError> {
    let data = Arc::clone(data);
    let chunk = runtime::blocking(move || data.chunk(number)).await.ok_or(SendError::Lost)?;
    Ok(chunk?)
}

/// Why an incoming snapshot is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ArriveError {
    #[error("invalid snapshot: it has no data")]
    Empty,
    #[error("a snapshot chunk arrived before the transfer of the lock history was complete")]
    TooEarly,
    #[error("more lock history arrived after the snapshot's history was already complete")]
    TooLate,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    History(#[from] IntakeError),
    #[error("internal error while storing the snapshot")]
    Lost,
}

/// The receiving end of a transfer.
pub(super) struct Arriving {
    ask: SnapshotRequest,
    intake: Option<Intake>,
    spool: Option<Incoming>,
}

impl Arriving {
    /// Begins to receive a snapshot. Also returns how far this node's history already goes, so that
    /// the sender can skip that part.
    pub(super) async fn begin(
        ask: SnapshotRequest,
        dir: &Path,
        history: History,
    ) -> Result<(Self, Reach), ArriveError> {
        if ask.totals.chunks == 0 {
            return Err(ArriveError::Empty);
        }
        let spool = Some(Incoming::create(dir, ask.totals)?);
        let upto = ask.meta.last_log_id.map_or(0, |id| id.index);
        let begun = runtime::blocking(move || history.begin_intake(upto)).await;
        let (intake, reach) = begun.ok_or(ArriveError::Lost)?.map_err(IntakeError::from)?;
        Ok((Self { ask, intake: Some(intake), spool }, reach))
    }

    pub(super) async fn add_parcel(&mut self, parcel: Parcel) -> Result<(), ArriveError> {
        let Some(mut intake) = self.intake.take() else { return Err(ArriveError::TooLate) };
        let kept = runtime::blocking(move || intake.add_from_peer(parcel).map(|()| intake)).await;
        let intake = kept.ok_or(ArriveError::Lost)??;
        self.intake = (!intake.is_whole()).then_some(intake);
        Ok(())
    }

    /// Stores one chunk. After the last chunk, this returns the complete snapshot and the vote of
    /// its sender.
    pub(super) async fn add_chunk(
        &mut self,
        chunk: Vec<u8>,
    ) -> Result<Option<(Vote, Snapshot)>, ArriveError> {
        if self.intake.is_some() {
            return Err(ArriveError::TooEarly);
        }
        let Some(mut spool) = self.spool.take() else { return Err(ArriveError::Lost) };
        let kept = runtime::blocking(move || spool.add(&chunk).map(|()| spool)).await;
        let spool = kept.ok_or(ArriveError::Lost)??;
        if !spool.is_complete() {
            self.spool = Some(spool);
            return Ok(None);
        }
        let snapshot = Snapshot { meta: self.ask.meta.clone(), snapshot: spool.into_data() };
        Ok(Some((self.ask.vote, snapshot)))
    }
}
