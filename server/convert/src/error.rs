//! The error type of the API's handlers, and constructors for the errors that have nothing to do
//! with locks, such as an unknown route or a panic.

use crate::problem::SOON_MS;
use leasehold_wire::api::{BatchResult, Code, Invalid, Problem};
use std::any::Any;

/// A failed request: the `Problem` that is sent as the JSON body, and what the HTTP layer needs
/// besides for headers, the log and metrics.
#[derive(Debug)]
#[non_exhaustive]
pub struct ApiError {
    /// The body of the response, which includes the HTTP status.
    pub problem: Box<Problem<'static>>,
    /// For a 405, the value of the `Allow` header.
    pub allow: Option<String>,
    /// The cause of an internal error. It is logged, and must not be shown to clients.
    pub internal: Option<String>,
    /// Warnings for the client, which are sent in `Leasehold-Warning` headers.
    pub warnings: Vec<String>,
    /// Whether the request had waited for the Raft log before it was refused. Such a request is
    /// left out of the metric for how quickly an overloaded node refuses.
    pub was_queued: bool,
}

impl From<Box<Problem<'static>>> for ApiError {
    fn from(problem: Box<Problem<'static>>) -> Self {
        Self { problem, allow: None, internal: None, warnings: Vec::new(), was_queued: false }
    }
}

impl From<Problem<'static>> for ApiError {
    fn from(problem: Problem<'static>) -> Self {
        Box::new(problem).into()
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> Self {
        let mut problem = Problem::new(400, Code::InvalidRequest, invalid.to_string());
        problem.field = invalid.field;
        problem.allowed = invalid.allowed;
        problem.into()
    }
}

impl ApiError {
    /// Whether this is not a refusal, but tells the client to send one operation of a batch again
    /// as a request of its own, for example because the operation has to wait for its lock.
    #[must_use]
    pub fn continues_alone(&self) -> bool {
        self.problem.status == BatchResult::CONTINUE_ALONE
    }

    /// Prepares the problem for sending: adds jitter to its retry delay, and sets its trace id.
    pub fn finish(&mut self, trace_id: String) {
        crate::problem::spread(&mut self.problem);
        self.problem.trace_id = Some(trace_id.into());
    }

    /// The 404 for a path that no route has.
    pub fn not_found() -> Self {
        Problem::new(404, Code::NotFound, "there is nothing at this address")
            .with_reason(Problem::NO_ROUTE)
            .into()
    }

    /// The 405 for a route that takes only the methods in `allow`.
    pub fn method_not_allowed(allow: String) -> Self {
        let problem = Problem::new(
            405,
            Code::MethodNotAllowed,
            format!("the HTTP method is not allowed: this route allows only {allow}"),
        );
        Self { allow: Some(allow), ..problem.into() }
    }

    /// The 431 for a request whose request line and headers have more than `max` bytes.
    pub fn headers_too_large(max: usize) -> Self {
        let detail = format!("the request line and headers have more than {max} bytes");
        let problem = Problem::new(431, Code::HeadersTooLarge, detail);
        problem.with_max(max as u64).into()
    }

    /// The 503 of a node in which the named thread makes no progress.
    pub fn stuck(thread: &str) -> Self {
        let detail = format!("{thread} is stuck: restart the process");
        Problem::new(503, Code::NotReady, detail).with_reason("stuck").into()
    }

    /// The 503 of a node that cannot serve yet. `waits_for` completes the sentence "it waits for".
    pub fn not_ready(waits_for: &str) -> Self {
        let detail = format!("the node is not ready to serve: it waits for {waits_for}");
        Problem::new(503, Code::NotReady, detail).with_retry_after_ms(SOON_MS).into()
    }

    /// The 500 for a handler that has panicked with this payload.
    pub fn panicked(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        Self::internal(format!("the handler panicked: {}", text.unwrap_or("no message")))
    }

    /// The 500 for a fault of the service. `cause` goes to the log, and not to the client.
    pub fn internal(cause: String) -> Self {
        let detail = "an internal error occurred; search the node's log for the trace id";
        Self { internal: Some(cause), ..Problem::new(500, Code::Internal, detail).into() }
    }
}
