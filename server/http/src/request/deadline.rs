//! Enforces `Leasehold-Timeout-Ms` on every route. For a stream it covers the time until the head.

use crate::request::{Request, TIMEOUT};
use leasehold_convert::{ApiError, problem};
use leasehold_node::Failure;
use std::pin::Pin;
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

/// Gives `work` up when it is overdue. The caller then drops it, exactly as a hang-up of the client does.
///
/// The caller pins the work, which may be large, because this future would otherwise hold it twice.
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

fn missed(request: &Request<'_>) -> ApiError {
    if !request.route.is_read() {
        return Failure::OutcomeUnknown { request_id: request.request_id() }.into();
    }
    let detail = format!(
        "the request timed out: the node had no answer within the time in the {TIMEOUT} header; \
         nothing was changed"
    );
    let mut error = ApiError::from(problem::out_of_time(detail));
    error.was_queued = true;
    error
}
