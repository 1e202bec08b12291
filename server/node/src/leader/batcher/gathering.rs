//! Fills the batches of a busy node.
//!
//! A thread that has queued a request first *gathers*: it serves what else has arrived,
//! and then hands all of it over. Redis does the same with one sync for each turn of its loop. Otherwise a
//! fast disk would get many small batches, whose fixed costs would use up the processor.

use super::Batcher;
use crate::runtime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// The turns of its event loop for which a thread gathers. Under a steady stream, every turn finds more.
const GATHER_TURNS_MAX: usize = 4;
/// How long a free log waits for a thread that gathers. That is usually far shorter, but a thread
/// with costly policies must not hold up the commands of other threads.
const GATHER_MAX: Duration = Duration::from_millis(10);

impl Batcher {
    /// Kicks as soon as this thread has served the requests that have already arrived. While
    /// commands come alone, it kicks at once.
    pub(crate) fn gather(self: &Arc<Self>) {
        if !self.is_busy.load(Ordering::Relaxed) {
            return self.kick();
        }
        let thread = thread::current().id();
        let mut gathering = self.gathering.lock();
        if gathering.contains(&thread) {
            return;
        }
        gathering.push(thread);
        drop(gathering);
        runtime::spawn(Gathering { batcher: self.clone(), thread }.run());
    }

    /// Makes the next command gather, although the last batch had only one.
    pub(crate) fn expect_company(&self) {
        self.is_busy.store(true, Ordering::Relaxed);
    }

    /// Kicks after a batch has settled.
    pub(super) fn kick_unless_gathering(self: &Arc<Self>, now: Instant) {
        // A thread that gathers is about to kick, with more commands.
        let is_gathering = !self.gathering.lock().is_empty();
        if is_gathering {
            self.kick_by(&mut self.flight.lock(), now + GATHER_MAX);
        } else {
            self.kick();
        }
    }
}

/// A thread that gathers. Dropping it kicks, also if the thread's event loop has stopped.
struct Gathering {
    batcher: Arc<Batcher>,
    thread: ThreadId,
}

impl Gathering {
    /// Ends with the first turn that adds nothing to the queue.
    async fn run(self) {
        let mut queued = self.batcher.queued();
        for _ in 0..GATHER_TURNS_MAX {
            // The thread looks at its sockets without waiting, and runs what is ready.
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
        let mut release = Box::pin(node.release(Call::now(), grant));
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
