//! Enforces `Leasehold-Timeout-Ms` on every route. For a stream it covers the time until the head.

use crate::failure::Fault;
use crate::request::{Request, TIMEOUT};
use leasehold_node::Failure;
use leasehold_wire::{Code, Problem};
use std::time::{Duration, Instant};

/// Time for a more exact answer that is begun at the deadline, such as `wait_timeout`.
const GRACE: Duration = Duration::from_millis(200);

/// Returns when the client's time is over.
pub(crate) async fn overdue(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until((deadline + GRACE).into()).await,
        None => std::future::pending().await,
    }
}

/// Drops `work` when it is overdue, exactly as a hang-up of the client does.
pub(crate) async fn keep<T>(
    request: &Request<'_>,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::select! {
        biased;
        done = work => done,
        () = overdue(request.call.deadline) => Err(missed(request)),
    }
}

/// A 503, because clients repeat those and give up on a 408.
fn missed(request: &Request<'_>) -> Fault {
    if !request.route.is_read() {
        return Failure::OutcomeUnknown { request_id: request.request_id() }.into();
    }
    let detail = format!("the node had no answer within {TIMEOUT}; nothing was changed");
    Fault::from(Problem {
        reason: Some("timeout".into()),
        retry_after_ms: Some(250),
        ..Problem::new(503, Code::Overloaded, detail)
    })
}
