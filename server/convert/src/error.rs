//! The error of a call of the API.

use crate::problem::SOON_MS;
use leasehold_wire::api::{BatchResult, Code, Invalid, Problem};
use std::any::Any;

/// A problem with its headers and its cause for the log.
#[derive(Debug)]
#[non_exhaustive]
pub struct ApiError {
    /// The body of the answer.
    pub problem: Box<Problem<'static>>,
    /// The methods that the route takes.
    pub allow: Option<String>,
    /// For the log only: what must not be shown to clients.
    pub internal: Option<String>,
    /// Sent as `Leasehold-Warning`.
    pub warnings: Vec<String>,
    /// The request had waited for the log before it was refused.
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
    /// Whether it is no refusal, but sends an operation of a batch on to a request of its own.
    #[must_use]
    pub fn continues_alone(&self) -> bool {
        self.problem.status == BatchResult::CONTINUE_ALONE
    }

    /// Makes the problem ready to be sent: spreads its retry delay, and names its trace.
    pub fn finish(&mut self, trace_id: String) {
        crate::problem::spread(&mut self.problem);
        self.problem.trace_id = Some(trace_id.into());
    }

    /// No route has this path.
    pub fn not_found() -> Self {
        Problem::new(404, Code::NotFound, "there is nothing at this address").into()
    }

    /// The route takes only the methods in `allow`.
    pub fn method_not_allowed(allow: String) -> Self {
        let problem = Problem::new(
            405,
            Code::MethodNotAllowed,
            format!("the HTTP method is not allowed: this route allows only {allow}"),
        );
        Self { allow: Some(allow), ..problem.into() }
    }

    /// The head has more than `max` bytes.
    pub fn headers_too_large(max: usize) -> Self {
        let detail = format!("the request line and headers have more than {max} bytes");
        let problem = Problem::new(431, Code::HeadersTooLarge, detail);
        problem.with_max(max as u64).into()
    }

    /// The named thread makes no progress.
    pub fn stuck(thread: &str) -> Self {
        let detail = format!("{thread} is stuck: restart the process");
        Problem::new(503, Code::NotReady, detail).with_reason("stuck").into()
    }

    /// The node cannot serve until it has what it waits for.
    pub fn not_ready(waits_for: &str) -> Self {
        let detail = format!("the node is not ready to serve: it waits for {waits_for}");
        Problem::new(503, Code::NotReady, detail).with_retry_after_ms(SOON_MS).into()
    }

    /// A handler has panicked with this payload.
    pub fn panicked(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        Self::internal(format!("the handler panicked: {}", text.unwrap_or("no message")))
    }

    /// A fault of the service; `cause` goes to the log and not to the client.
    pub fn internal(cause: String) -> Self {
        let detail = "an internal error occurred; search the node's log for the trace id";
        Self { internal: Some(cause), ..Problem::new(500, Code::Internal, detail).into() }
    }
}
