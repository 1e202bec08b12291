//! Keeps a process that runs on a copy of a member's data directory out of the cluster.
//!
//! Two processes under one id could vote twice in a term, or each acknowledge entries that the
//! other lacks. A copy has the same files as a member that has moved to a new address. The only
//! difference is that, with a copy, the original still answers at the old address.
//!
//! - **C1** A process that calls as a member for the first time is admitted only if no other
//!   process answers at that member's known address. Otherwise the caller is told that it is a
//!   copy, *bars* its directory (writes a file that keeps any node from starting there) and exits.
//! - **C2** A node accepts only one process as each member: the one that it last admitted, or last
//!   reached by dialling.
//! - **C3** A node that was started with new addresses for the whole cluster never dials the old
//!   addresses. So copies of all members form a cluster of their own, and do not disturb the
//!   original. If a directory from that cluster is later started in the original cluster, it claims
//!   to have moved from addresses that the original never had, and is barred too.

use super::Identity;
use super::client::PeerClient;
use crate::codec::{Hello, Unwelcome};
use std::io;
use std::sync::Arc;

/// Checks whether another process already runs as the member that the caller claims to be (C1), and
/// returns the refusal to send if so.
///
/// Fails if that cannot be decided yet, for example because a process at the member's address
/// accepts the connection but does not answer.
pub(super) async fn find_twin(us: &Arc<Identity>, hello: &Hello) -> io::Result<Option<Unwelcome>> {
    let Some(member) = us.unverified(hello) else { return Ok(None) };
    match PeerClient::new(Arc::clone(us), hello.from, &member).probe().await {
        Ok(there) if there.process() != hello.caller.process() => {
            us.note_twin(hello.from, &hello.caller.peer);
            Ok(Some(Unwelcome::Twin(there.peer)))
        }
        Err(cause) if cause.peer_may_run() => {
            tracing::warn!(
                node = hello.from,
                %cause,
                "a second process claims to be this member (duplicate node id), and is rejected \
                 until the unresponsive process at the member's address responds or is stopped"
            );
            Err(io::ErrorKind::TimedOut.into())
        }
        _ => Ok(None),
    }
}
