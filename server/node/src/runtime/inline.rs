//! An executor for Raft's tasks, which runs a task on the thread that wakes it.
//!
//! A commit passes through four of Raft's tasks. Each needs a few microseconds, and waking another
//! thread for it takes longer than that. So inside [`scope`], a woken inline task is polled when
//! the scope ends, by the same thread. Anywhere else it is an ordinary task of its runtime.
//!
//! Every inline task has an *owner*, an ordinary tokio task that polls it whenever it is woken
//! outside a scope. Whoever polls the task takes its future out of [`State`] for that time, so two
//! threads never poll it at once. A wake-up during a poll is noted, and handled after the poll.
//!
//! An inline task may be running on a thread that has other urgent work, so it calls [`leave`]
//! before it does anything long. Tokio's `yield_now` would not do, because it relies on the runtime
//! of the polling thread.
//!
//! As a result, the HTTP thread of a request appends its log entry. After the sync, the thread that
//! writes the log commits the entry, applies it and proposes the next batch. So a commit wakes two
//! threads instead of four. No task is bound to a thread: while the log's thread waits for the
//! disk, heartbeats, reads and a backlog of entries run on the node's runtime.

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

/// The most polls at the end of one scope, so that busy tasks cannot keep the thread for ever. A
/// commit needs about seven. Tasks that are still woken after that go to their runtime.
const POLLS_MAX: usize = 32;

thread_local! {
    /// The tasks that this thread has woken, while it is in a scope.
    static WOKEN: RefCell<Option<VecDeque<Arc<Task>>>> = const { RefCell::new(None) };
    /// The task that this thread is polling, until it calls [`leave`]. It tells whether a task
    /// wakes itself. The pointer is only compared, and never dereferenced.
    static POLLED: Cell<*const Task> = const { Cell::new(ptr::null()) };
}

struct Task {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The task's future. It is `None` during a poll, and after the task has ended.
    future: Option<BoxFuture<'static, ()>>,
    /// Where the task must be polled again, if it was woken during a poll.
    again: Option<Again>,
    /// The waker of the owner. It is `None` before the owner's first poll, and once the owner is
    /// dropped.
    owner: Option<Waker>,
}

/// Where a task continues after a wake-up that came during its poll. If both kinds came, the later
/// variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Again {
    /// The task has woken itself, as the stages of openraft's state machine worker do with each
    /// entry. It continues on this thread.
    InScope,
    /// Another thread has woken the task, or it has called [`leave`]. Its owner polls it next.
    OnRuntime,
}

/// Spawns an inline task on the current runtime.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let (end, mut ended) = oneshot::channel();
    // Catch a panic, and raise it again in the owner. It must not unwind the thread that happened
    // to poll the task.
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

/// Runs `work`, and then polls the inline tasks that it has woken. The caller must hold no lock
/// that those tasks take, or it would deadlock.
pub(crate) fn scope<T>(work: impl FnOnce() -> T) -> T {
    // In a nested scope, the outer one polls the tasks. And poll nothing while this thread unwinds,
    // because the drop guards in a task would mistake that panic for the task's own.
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

/// Moves the calling task off the thread that polls it inline. The task continues on its own
/// runtime.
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

/// Ends a scope when it is dropped, also in a panic. Tasks that are still woken go to their
/// runtime.
struct ToRuntime;

impl Drop for ToRuntime {
    fn drop(&mut self) {
        WOKEN.take().into_iter().flatten().for_each(Wake::wake);
    }
}

/// The owner's reference to its inline task. Dropping it drops the future.
///
/// The task's wakers refer to the task, and the future may hold some of them. Without this drop,
/// that cycle would keep the future alive for ever.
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
        // Drop the future only after the lock is released. It may wake this task as it is dropped,
        // which takes the same lock.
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
        // Enter the task's own runtime, so that its timers, sockets and new tasks are registered
        // there.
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
        // If this thread has used up tokio's cooperative budget, tokio defers the task's wake-up to
        // this thread's runtime. That runtime may be stopping and lose the wake-up, so wake the
        // owner here.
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
        // Use `try_with`, because the destructor of another thread-local may wake a task after
        // `WOKEN` is gone.
        let queued = WOKEN.try_with(|woken| woken.borrow_mut().as_mut().map(queue));
        if queued != Ok(Some(())) {
            wake_owner(state);
        }
    }
}

fn wake_owner(state: MutexGuard<'_, State>) {
    let owner = state.owner.clone();
    // Release the lock before waking. A runtime that has stopped may drop the owner at once, which
    // takes the lock.
    drop(state);
    owner.into_iter().for_each(Waker::wake);
}

#[cfg(test)]
#[path = "inline_tests.rs"]
mod tests;
