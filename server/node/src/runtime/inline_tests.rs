//! Which thread polls an inline task, and that no wake-up is lost.

use super::*;
use std::thread::{self, ThreadId};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

/// Runs its tasks only inside `block_on`, so a test sees what a scope did alone.
fn paused() -> Runtime {
    Builder::new_current_thread().enable_time().build().expect("a runtime")
}

/// Spawns a task and lets the runtime poll it once.
fn start<T: Send + 'static>(
    runtime: &Runtime,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let task = runtime.block_on(async { Some(spawn(work)) });
    runtime.block_on(tokio::task::yield_now());
    task.expect("spawned")
}

/// Starts tasks that each wake the next. Returns the first sender and the last receiver.
fn chain(runtime: &Runtime, tasks: usize) -> (oneshot::Sender<()>, oneshot::Receiver<()>) {
    let (first, mut last) = oneshot::channel();
    for _ in 0..tasks {
        let (next, after) = oneshot::channel();
        let before = std::mem::replace(&mut last, after);
        drop(start(runtime, before.map(|_| next.send(()))));
    }
    (first, last)
}

fn on_other_thread(work: impl FnOnce() + Send) -> ThreadId {
    thread::scope(|threads| threads.spawn(work).thread().id())
}

#[test]
fn a_scope_runs_a_chain_up_to_its_bound_and_the_runtime_runs_the_rest() {
    for (tasks, in_scope, done) in
        [(POLLS_MAX, true, true), (POLLS_MAX + 1, true, false), (1, false, false)]
    {
        let runtime = paused();
        let (first, mut last) = chain(&runtime, tasks);
        let wake = || first.send(()).expect("it waits");
        if in_scope {
            scope(wake)
        } else {
            wake()
        }
        assert_eq!(last.try_recv().is_ok(), done, "{tasks} tasks");
        assert!(done || runtime.block_on(last).is_ok());
    }
}

#[test]
fn a_task_has_its_timers_on_any_thread_and_can_leave_it() {
    let (runtime, (wake, woken)) = (paused(), oneshot::channel::<()>());
    let task = start(&runtime, async {
        let _ = woken.await;
        let (before, timer) = (thread::current().id(), tokio::time::sleep(Default::default()));
        leave().await;
        let after = thread::current().id();
        timer.await;
        (before, after)
    });
    let other = on_other_thread(|| scope(|| drop(wake)));
    assert_eq!(runtime.block_on(task).expect("it ends"), (other, thread::current().id()));
}

async fn wake_self() {
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        Poll::Ready(())
    })
    .await;
}

#[test]
fn a_task_that_wakes_itself_stays_on_the_thread_until_it_leaves() {
    let (runtime, (wake, woken)) = (paused(), oneshot::channel::<()>());
    let task = start(&runtime, async {
        let _ = woken.await;
        let (send, receive) = oneshot::channel();
        let _ = futures_util::future::join(receive, async { send.send(()) }).await;
        let before = thread::current().id();
        wake_self().await;
        leave().await;
        (before, thread::current().id())
    });
    let other = on_other_thread(|| scope(|| drop(wake)));
    assert_eq!(runtime.block_on(task).expect("it ends"), (other, thread::current().id()));
}

#[test]
fn a_task_outlives_the_runtime_whose_budget_it_used_up() {
    let (runtime, (wake, woken)) = (paused(), oneshot::channel::<()>());
    let task = start(&runtime, async {
        let _ = woken.await;
        while has_budget_remaining() {
            tokio::task::consume_budget().await;
        }
        tokio::task::consume_budget().await;
    });
    paused().block_on(async { scope(|| drop(wake)) });
    runtime.block_on(tokio::task::yield_now());
    assert!(task.is_finished());
}

#[test]
fn a_panic_ends_the_task_and_not_the_thread() {
    let (runtime, (wake, woken)) = (paused(), oneshot::channel::<()>());
    let task = start(&runtime, async { woken.await.expect("this panics") });
    scope(|| drop(wake));
    assert!(runtime.block_on(task).expect_err("it panicked").is_panic());
}

#[test]
fn a_panic_in_a_scope_loses_no_wake_up() {
    let runtime = paused();
    let (first, last) = chain(&runtime, 1);
    let work = || {
        drop(first);
        resume_unwind(Box::new(()))
    };
    assert!(std::panic::catch_unwind(AssertUnwindSafe(|| scope::<()>(work))).is_err());
    runtime.block_on(last).expect("it ran");
}

#[test]
fn the_end_of_the_runtime_drops_the_future() {
    let runtime = paused();
    let (_first, mut last) = chain(&runtime, 1);
    drop(runtime);
    assert_eq!(last.try_recv(), Err(oneshot::error::TryRecvError::Closed));
}

#[test]
fn threads_that_race_for_a_task_all_get_their_answers() {
    let runtime = Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
    let (ask, mut asked) = mpsc::unbounded_channel::<std::sync::mpsc::Sender<()>>();
    let counter = start(&runtime, async move {
        let mut count = 0;
        while let Some(answer) = asked.recv().await {
            count += usize::from(answer.send(()).is_ok());
        }
        count
    });
    thread::scope(|threads| {
        for in_scope in [true, true, false] {
            let (ask, (answer, answered)) = (ask.clone(), std::sync::mpsc::channel());
            threads.spawn(move || {
                for _ in 0..10_000 {
                    let send = || ask.send(answer.clone()).expect("it runs");
                    if in_scope {
                        scope(send)
                    } else {
                        send()
                    }
                    answered.recv().expect("answered");
                }
            });
        }
    });
    drop(ask);
    assert_eq!(runtime.block_on(counter).expect("it ends"), 30_000);
}
