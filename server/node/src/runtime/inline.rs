//! Tasks that run on the thread that wakes them.
//!
//! A commit passes through four of Raft's tasks. Each needs a few microseconds, and waking another
//! thread for it takes longer than that. So inside [`scope`], a woken inline task is polled when
//! the scope ends, by the same thread. Anywhere else it is an ordinary task of its runtime.
//!
//! An inline task calls [`leave`] before long work. It does not use tokio's `yield_now` for that,
//! which relies on the runtime of the polling thread.
//!
//! So the HTTP thread appends an entry. After the sync, the log's thread commits it, applies it and
//! proposes the next batch, and a commit wakes two threads instead of four. No task is bound to a
//! thread: while the log's thread waits for the disk, heartbeats, reads and a backlog of entries run on
//! the node's runtime.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::ptr;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::task::coop::has_budget_remaining;

/// Polls at the end of one scope. A commit needs about seven; further tasks go to their runtime.
const POLLS_MAX: usize = 32;

thread_local! {
    /// The tasks that this thread has woken, while it is in a scope.
    static WOKEN: RefCell<Option<VecDeque<Arc<Task>>>> = const { RefCell::new(None) };
    /// The task that this thread polls, until it leaves. It is only compared.
    static POLLED: Cell<*const Task> = const { Cell::new(ptr::null()) };
}

struct Task {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Absent during a poll, and after the end.
    future: Option<BoxFuture<'static, ()>>,
    /// Where it goes on, if it was woken during a poll.
    again: Option<Again>,
    /// Wakes the runtime's task that owns this one. Absent once that has ended.
    owner: Option<Waker>,
}

/// Of two wake-ups, the greater decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Again {
    /// It has woken itself, as the stages of openraft's state machine worker do with each entry.
    InScope,
    OnRuntime,
}

/// Spawns an inline task on the current runtime.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let (end, mut ended) = oneshot::channel();
    // A panic belongs to the task, not to the thread that happened to poll it.
    let future = AssertUnwindSafe(work).catch_unwind().map(|result| drop(end.send(result)));
    let state = Mutex::new(State { future: Some(future.boxed()), ..State::default() });
    let owner = Owner(Arc::new(Task { runtime: Handle::current(), state }));
    tokio::spawn(poll_fn(move |cx| {
        owner.poll(cx);
        ended.poll_unpin(cx).map(|sent| {
            sent.expect("the owner keeps the sender").unwrap_or_else(|panic| resume_unwind(panic))
        })
    }))
}

/// Runs `work`, and then the inline tasks that it woke. The caller must hold no lock that they take.
pub(crate) fn scope<T>(work: impl FnOnce() -> T) -> T {
    // During a panic, the guards of a task would take that panic for their own.
    if WOKEN.with_borrow(Option::is_some) || std::thread::panicking() {
        return work();
    }
    WOKEN.set(Some(VecDeque::new()));
    let _rest = ToRuntime;
    let result = work();
    let next = || WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front());
    std::iter::from_fn(next).take(POLLS_MAX).for_each(|task| task.poll());
    result
}

/// Continues on the task's own runtime, as a task does that another thread wakes during its poll.
pub(crate) async fn leave() {
    let mut left = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut left, true) {
            return Poll::Ready(());
        }
        POLLED.set(ptr::null());
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Ends a scope, also in a panic.
struct ToRuntime;

impl Drop for ToRuntime {
    fn drop(&mut self) {
        WOKEN.take().into_iter().flatten().for_each(Wake::wake);
    }
}

/// Drops the future with the runtime's task. Its wakers would keep it alive in a circle.
struct Owner(Arc<Task>);

impl Owner {
    fn poll(&self, cx: &Context<'_>) {
        self.0.state.lock().owner.get_or_insert_with(|| cx.waker().clone());
        scope(|| self.0.poll());
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let state = std::mem::take(&mut *self.0.state.lock());
        // Outside the lock: the future may wake this task as it is dropped.
        drop(state);
    }
}

impl Task {
    fn poll(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let Some(mut future) = state.future.take() else {
            state.again = Some(Again::OnRuntime);
            return;
        };
        drop(state);
        // Its timers, sockets and new tasks belong to its own runtime.
        let _entered = self.runtime.enter();
        let waker = Waker::from(Arc::clone(self));
        POLLED.set(Arc::as_ptr(self));
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        POLLED.set(ptr::null());
        let mut state = self.state.lock();
        if polled.is_ready() || state.owner.is_none() {
            return;
        }
        state.future = Some(future);
        let again = state.again.take();
        // Without budget, tokio defers the wake-up to this thread's runtime. That may be stopping.
        if again == Some(Again::OnRuntime) || !has_budget_remaining() {
            wake_owner(state);
        } else if again == Some(Again::InScope) {
            drop(state);
            waker.wake();
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let mut state = self.state.lock();
        if state.future.is_none() {
            let is_own = POLLED.get() == Arc::as_ptr(&self);
            let again = if is_own { Again::InScope } else { Again::OnRuntime };
            state.again = state.again.max(Some(again));
            return;
        }
        let queue = |woken: &mut VecDeque<Arc<Self>>| {
            if !woken.iter().any(|task| Arc::ptr_eq(task, &self)) {
                woken.push_back(Arc::clone(&self));
            }
        };
        // The destructor of another thread-local may wake a task.
        let queued = WOKEN.try_with(|woken| woken.borrow_mut().as_mut().map(queue));
        if queued != Ok(Some(())) {
            wake_owner(state);
        }
    }
}

fn wake_owner(state: MutexGuard<'_, State>) {
    let owner = state.owner.clone();
    // A runtime that has stopped may drop the owner at once, which takes the lock.
    drop(state);
    owner.into_iter().for_each(Waker::wake);
}

#[cfg(test)]
#[path = "inline_tests.rs"]
mod tests;
