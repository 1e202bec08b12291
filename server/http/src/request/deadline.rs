//! Enforces the client's deadline, from the header `Leasehold-Timeout-Ms`, on every route. For a
//! streamed response, the deadline applies only until the stream begins.

use crate::request::{Request, TIMEOUT};
use leasehold_convert::{ApiError, problem};
use leasehold_node::Failure;
use std::pin::Pin;
use std::time::{Duration, Instant};

/// How long after the deadline a handler is aborted. A handler that watches the deadline itself can
/// use this time to give a more exact response, such as `wait_timeout`.
const GRACE: Duration = Duration::from_millis(200);

/// Completes when the deadline and [`GRACE`] have passed. Without a deadline, it never completes.
pub(crate) async fn overdue(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until((deadline + GRACE).into()).await,
        None => std::future::pending().await,
    }
}

/// Awaits `work`, and fails if the request becomes overdue first. The caller then drops `work`,
/// which has the same effect as a hang-up of the client.
///
/// The caller pins `work`, because this future would otherwise contain two copies of a future that
/// may be large.
pub(crate) async fn enforce<T>(
    request: &Request<'_>,
    work: Pin<&mut impl Future<Output = Result<T, ApiError>>>,
) -> Result<T, ApiError> {
    tokio::select! {
        biased;
        done = work => done,
        () = overdue(request.call.deadline) => Err(missed(request)),
    }
}

/// The error for a missed deadline. A write may still take effect, so its outcome is unknown.
fn missed(request: &Request<'_>) -> ApiError {
    if !request.route.is_read() {
        return Failure::OutcomeUnknown { request_id: request.request_id() }.into();
    }
    let detail = format!(
        "the request timed out: the node had no answer within the time in the {TIMEOUT} header; \
         nothing was changed"
    );
    let mut error = ApiError::from(problem::out_of_time(detail));
    // Keeps the timeout out of the histogram of immediate refusals.
    error.was_queued = true;
    error
}
