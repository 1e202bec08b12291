//! Makes the batches of a busy node larger.
//!
//! A thread that has queued a command does not hand it to Raft at once. It first *gathers*: it
//! serves the other requests that have already arrived, and then hands all their commands over
//! together. Otherwise a fast disk would get many small batches, whose fixed costs would use up the
//! processor. Redis does the same, with one sync for each turn of its event loop.
//!
//! To *kick* is to take the next batch from the queue and hand it to Raft.

use super::Batcher;
use crate::runtime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// The most turns of its event loop for which a thread gathers commands. Under a steady stream of
/// requests every turn finds more, so without a limit the thread would never hand them over.
const GATHER_TURNS_MAX: usize = 4;
/// After a batch has finished, the next one waits at most this long for a thread that is still
/// gathering commands.
///
/// Gathering is usually far shorter, but a thread that evaluates costly policies must not hold up
/// the commands of other threads.
const GATHER_MAX: Duration = Duration::from_millis(10);

impl Batcher {
    /// Hands the queued commands to Raft once this thread has served the requests that have already
    /// arrived, so that they share a batch.
    ///
    /// If the last batch had only one command, the node is not busy, and this hands over at once.
    pub(crate) fn gather(self: &Arc<Self>) {
        if !self.is_busy.load(Ordering::Relaxed) {
            return self.kick();
        }
        if let Some(gathering) = self.begin_gathering() {
            runtime::spawn(gathering.run());
        }
    }

    /// Announces that this thread is about to queue several commands, which should share a batch
    /// even if the node is not busy. They are handed to Raft when the returned guard is dropped.
    pub(crate) fn expect_company(self: &Arc<Self>) -> impl Sized + use<> {
        self.is_busy.store(true, Ordering::Relaxed);
        self.begin_gathering()
    }

    /// Marks this thread as gathering. Returns `None` if it is marked already.
    fn begin_gathering(self: &Arc<Self>) -> Option<Gathering> {
        let thread = thread::current().id();
        let mut gathering = self.gathering.lock();
        if gathering.contains(&thread) {
            return None;
        }
        gathering.push(thread);
        Some(Gathering { batcher: self.clone(), thread })
    }

    /// Hands over the next batch after one has finished, unless a thread is still gathering
    /// commands for it.
    pub(super) fn kick_unless_gathering(self: &Arc<Self>, now: Instant) {
        // A gathering thread will soon hand over a larger batch, so leave it to that thread. In
        // case that thread takes too long, `kick_by` has a background task kick after `GATHER_MAX`.
        let is_gathering = !self.gathering.lock().is_empty();
        if is_gathering {
            self.kick_by(&mut self.flight.lock(), now + GATHER_MAX);
        } else {
            self.kick();
        }
    }
}

/// Marks a thread as gathering commands. Dropping this value hands the queued commands to Raft, so
/// they are not stranded if the thread's event loop stops.
struct Gathering {
    batcher: Arc<Batcher>,
    thread: ThreadId,
}

impl Gathering {
    /// Lets the event loop run until a turn adds no command to the queue, or for `GATHER_TURNS_MAX`
    /// turns. Then `self` is dropped, which hands the commands over.
    async fn run(self) {
        let mut queued = self.batcher.queued();
        for _ in 0..GATHER_TURNS_MAX {
            // Yielding makes the event loop poll its sockets without blocking, and run the requests
            // that are ready.
            runtime::yield_now().await;
            let before = std::mem::replace(&mut queued, self.batcher.queued());
            if queued <= before {
                return;
            }
        }
    }
}

impl Drop for Gathering {
    fn drop(&mut self) {
        self.batcher.gathering.lock().retain(|thread| *thread != self.thread);
        self.batcher.kick();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::Call;
    use crate::cluster::peers::tests::{Cluster, token};
    use crate::leader::batcher::await_commit;
    use crate::leader::hub::cell::ReplyTo;
    use crate::leader::propose::{Class, Proposal};
    use crate::node::tests::acquire;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use leasehold_core::command::{Caller, GrantRef};
    use leasehold_core::{Command, LeaseId};
    use tokio::sync::oneshot;

    /// Commits two commands together, after which threads gather.
    async fn make_busy(batcher: &Arc<Batcher>) {
        let held = batcher.hold().expect("nobody else holds it");
        held.idle().await;
        let proposed = [command(), command()].map(|it| batcher.propose(Class::Release, it));
        drop(held);
        for resolution in proposed {
            await_commit(resolution.expect("it is queued"), None).await.expect("it is applied");
        }
        // The service may have proposed a command of its own since.
        batcher.is_busy.store(true, Ordering::Relaxed);
    }

    fn command() -> Command {
        Command::Continue { lease: LeaseId(1) }
    }

    #[tokio::test]
    async fn the_requests_of_one_turn_wait_for_each_other_and_a_lone_one_does_not() {
        let cluster = Cluster::of(1).await;
        let node = &cluster.nodes[&cluster.leader().await].clone();
        let batcher = node.batcher();
        make_busy(batcher).await;
        let mut three = Box::pin(join_all(["a", "b", "c"].map(|name| token(node, name))));
        assert!((&mut three).now_or_never().is_none());
        assert!(batcher.queued() >= 3);
        three.await;

        for name in ["d", "e", "f"] {
            token(node, name).await;
        }
        let _ = Box::pin(token(node, "lone")).now_or_never();
        assert!(batcher.gathering.lock().is_empty());
        cluster.shutdown().await;
    }

    #[tokio::test]
    async fn a_release_that_a_waiter_needs_does_not_gather() {
        let cluster = Cluster::of(1).await;
        let node = &cluster.nodes[&cluster.leader().await].clone();
        let held =
            node.acquire(Call::now(), acquire(node, "a"), 0).await.expect("it is free").grant;
        let mut waiter = Box::pin(node.acquire(Call::now(), acquire(node, "a"), 600_000));
        assert!((&mut waiter).now_or_never().is_none());
        token(node, "after the waiter").await;
        make_busy(node.batcher()).await;

        let caller = Caller { principal: held.owner.principal.clone(), client: None };
        let grant = GrantRef { resource: held.resource.clone(), token: held.token, caller };
        let mut release = Box::pin(node.release(Call::now(), grant, Default::default()));
        let _ = (&mut release).now_or_never();
        assert!(node.batcher().gathering.lock().is_empty());
        waiter.await.expect("it is granted");
        cluster.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thread_that_hangs_or_stops_while_it_gathers_holds_up_nothing() {
        let cluster = Cluster::of(1).await;
        let node = &cluster.nodes[&cluster.leader().await].clone();
        let batcher = node.batcher();
        let hanging = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let thread = thread::current().id();
        batcher.gathering.lock().push(thread);
        hanging.spawn(Gathering { batcher: batcher.clone(), thread }.run());

        // The second is queued behind the batch of the first.
        let proposed = [command(), command()].map(|it| batcher.propose(Class::Release, it));
        for resolution in proposed {
            await_commit(resolution.expect("it is queued"), None).await.expect("it is applied");
        }

        let (reply, resolution) = oneshot::channel();
        let proposal = Proposal::new(command(), ReplyTo::Once(reply));
        batcher.push(Class::Release, proposal).expect("it is queued");
        hanging.shutdown_background();
        assert!(batcher.gathering.lock().is_empty());
        await_commit(resolution, None).await.expect("it is applied");
        cluster.shutdown().await;
    }
}
