//! Handles one request: decides whether it may reach the upstream, and forwards it.
//!
//! The [`Rules`] say whether a request needs fencing. Two kinds do: a write on a path that
//! `--protect` covers, and a *seal*, which is a read that carries a token so that no older holder
//! can change what is read. Both have to get past three checks:
//!
//! 1. The [`Gate`] refuses it unless this proxy holds the lock that makes it the only proxy of its
//!    upstream.
//! 2. [`Checks`] asks the lock service about a token that is new to this proxy. This comes before
//!    the fence, because the fence would record an invented high token, and then refuse the real
//!    holder.
//! 3. The fence refuses a token below the highest one that it has seen for the resource. It records
//!    a higher token on disk, and makes the request wait until all writes with older tokens are
//!    over.
//!
//! The body is not forwarded before that, so the upstream gets no byte of a refused write. An
//! [`Exchange`] then tracks the forwarded request until it is over.

use crate::checks::Checks;
use crate::exchange::{Cut, Exchange, Write};
use crate::fencing::{Fencing, TOKEN};
use crate::gate::Gate;
use crate::headers::{self, Forwarded};
use crate::metrics::Metrics;
use crate::origin::Origin;
use crate::problem::{Code, Problem};
use crate::request_body::RequestBody;
use crate::response_body::ResponseBody;
use crate::rules::{Demand, Rules};
use crate::settings::Limits;
use crate::upstream::{Failure, Upstream};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, EXPECT, HeaderValue, TRANSFER_ENCODING};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Version};
use leasehold_client::fence::{Fence as _, RedbFence, Refused, Stats, Usage};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The body of a response: the proxy's own JSON error, or the upstream's body.
pub(crate) type AnswerBody = Either<Full<Bytes>, ResponseBody>;

/// How much of a refused request's body is read and discarded. If the proxy closed the connection
/// while the client was still sending, the client might never read the refusal.
const LEFTOVER_BYTES_MAX: usize = 4 * 1024 * 1024;
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// State shared by all requests.
#[derive(Debug)]
pub(crate) struct Handler {
    pub(crate) rules: Rules,
    /// Whether a token may write once (`--strict`) or many times.
    pub(crate) usage: Usage,
    pub(crate) limits: Limits,
    pub(crate) fence: RedbFence,
    pub(crate) checks: Checks,
    pub(crate) gate: Arc<Gate>,
    pub(crate) upstream: Arc<Upstream>,
    /// Bounds the writes in flight to `connections_max`.
    pub(crate) write_permits: Arc<Semaphore>,
    /// The upstream's `host:port`, which is sent as `Host` if the request names no host.
    pub(crate) authority: String,
    pub(crate) metrics: Arc<Metrics>,
    /// Counts the writes that came with a token on a path that is not protected.
    pub(crate) ignored_tokens: AtomicU64,
}

impl Handler {
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> Response<AnswerBody> {
        let began = std::time::Instant::now();
        let (head, body) = request.into_parts();
        let mut body = Some(body);
        let mut answer = match self.pass_on(&head, &mut body, client).await {
            Ok(answer) => {
                self.metrics.passed();
                answer.map(Either::Right)
            }
            Err(problem) => {
                if let Some(body) = body {
                    read_leftover(&head, body);
                }
                self.refuse(&head, &problem)
            }
        };
        if head.headers.contains_key(TRANSFER_ENCODING) {
            // If the request also had a Content-Length, hyper has dropped that header. Another
            // proxy in front of this one may have gone by that length, and would then disagree
            // about where the next request begins (request smuggling). So close the connection.
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.metrics.observe_duration(began);
        answer
    }

    /// Checks a request and forwards it. Takes `body` only once the request is admitted, so that
    /// the caller can drain the body of a refused request.
    async fn pass_on(
        &self,
        head: &Parts,
        body: &mut Option<Incoming>,
        client: IpAddr,
    ) -> Result<Response<ResponseBody>, Problem> {
        let origin = Origin::of(head, &self.authority)?;
        let demand = self.rules.demand(head)?;
        let write = match &demand {
            Demand::Nothing => {
                self.warn_of_ignored_token(head);
                None
            }
            Demand::Seal(fencing) => self.seal(fencing).await.map(|()| None)?,
            Demand::Write(fencing) => {
                headers::check_connection(&head.headers)?;
                Some(self.admit(fencing).await?)
            }
        };
        let fencing = match &demand {
            Demand::Nothing => None,
            Demand::Seal(fencing) | Demand::Write(fencing) => Some(fencing),
        };
        let mut sent = Request::new(());
        *sent.method_mut() = head.method.clone();
        *sent.uri_mut() = origin.target;
        *sent.headers_mut() = head.headers.clone();
        headers::to_upstream(
            sent.headers_mut(),
            &Forwarded { client, host: &origin.host, fencing },
        );
        let Some(body) = body.take() else {
            return Err(Problem::new(
                Code::InvalidRequest,
                "internal error in the fence proxy: the request body was already consumed",
            ));
        };
        self.exchange(sent, body, write).await
    }

    /// Warns if a write on an unprotected path carries a token. Its sender believes that the write
    /// is fenced, so a `--protect` pattern is probably wrong.
    fn warn_of_ignored_token(&self, head: &Parts) {
        if !head.headers.contains_key(TOKEN) || self.rules.read_methods.contains(&head.method) {
            return;
        }
        let count = self.ignored_tokens.fetch_add(1, Ordering::Relaxed) + 1;
        // Some clients send the token with everything; they must not fill the log.
        if count.is_power_of_two() {
            tracing::warn!(
                method = %head.method,
                path = head.uri.path(),
                count,
                "a write with a Fencing-Token header passes unchecked to the upstream: no \
                 --protect pattern covers its path"
            );
        }
    }

    /// Takes a write through the gate, the token check and the fence. On success, all writes with
    /// older tokens on its resource are over.
    async fn admit(&self, fencing: &Fencing) -> Result<Write, Problem> {
        let tenure = self.gate.pass()?;
        let permit = self.write_permit()?;
        self.examine(fencing).await?;
        let pass = self.fence.admit(&fencing.resource, fencing.token, self.usage).await;
        let pass = pass.map_err(|why| self.refused(why))?;
        if self.checks.is_suspect(fencing) {
            // While this write waited in the fence, another proxy may have admitted a newer token.
            self.checks.check(fencing).await?;
        }
        let settle = self.limits.upstream_settle;
        let (gate, ends) = (Arc::clone(&self.gate), Instant::now() + self.limits.write_max);
        Ok(Write { pass, settle, tenure, gate, permit, ends })
    }

    /// Reserves room for one more write in flight. A write goes on after its client has
    /// disconnected, so the limit on connections alone would not bound the number of writes.
    fn write_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.write_permits).try_acquire_owned().map_err(|_| {
            let max = self.limits.connections_max;
            let detail = format!(
                "the fence proxy's concurrency limit is reached (--connections-max): {max} writes \
                 are in flight, or were interrupted and may still be running on the upstream"
            );
            Problem::new(Code::Overloaded, detail).retry_after(Duration::from_secs(1))
        })
    }

    /// Waits until all writes are over, and keeps their permits so that no new write is admitted.
    pub(crate) async fn drain_writes(&self) {
        let all = u32::try_from(self.limits.connections_max).unwrap_or(u32::MAX);
        if let Ok(write_permits) = self.write_permits.acquire_many(all).await {
            write_permits.forget();
        }
    }

    /// Converts a refusal by the fence into an error response. Two cases get their own explanation:
    /// the wait for an earlier proxy's writes, and a token below the *floor*, the minimum token for
    /// resources that the fence does not track individually.
    fn refused(&self, why: Refused) -> Problem {
        let Stats { floor, held_for, .. } = self.fence.stats();
        match &why {
            Refused::OlderInFlight { resource, token, retry_after } if !held_for.is_zero() => {
                Problem::on_hold(resource, *token, held_for).retry_after(*retry_after)
            }
            Refused::Stale { resource, token, highest } if *highest == floor => {
                Problem::below_floor(resource, *token, floor).or_new_service()
            }
            _ => refused(why),
        }
    }

    /// Records a reader's token, so that no older write can follow the read.
    async fn seal(&self, fencing: &Fencing) -> Result<(), Problem> {
        let tenure = self.gate.pass()?;
        self.examine(fencing).await?;
        let sealed = self.fence.seal(&fencing.resource, fencing.token).await;
        sealed.map_err(|why| self.refused(why))?;
        // The proxy may have lost its own lock while this seal waited for older writes.
        self.gate.pass_in(tenure)
    }

    /// Verifies the token with the lock service, if that is needed before the fence may record it.
    async fn examine(&self, fencing: &Fencing) -> Result<(), Problem> {
        let highest = self.fence.highest(&fencing.resource).await.map_err(refused)?;
        if highest.is_some_and(|highest| fencing.token < highest) {
            // The token is stale, so the lock service need not be asked. The caller goes on to the
            // fence, which refuses the token and counts the refusal.
            return Ok(());
        }
        if self.checks.is_new(fencing, highest) {
            self.checks.check(fencing).await?;
        }
        Ok(())
    }

    /// Forwards an admitted request, and returns when the response's head has arrived. `write` is
    /// `None` for a read and for an unprotected write.
    async fn exchange(
        &self,
        sent: Request<()>,
        body: Incoming,
        write: Option<Write>,
    ) -> Result<Response<ResponseBody>, Problem> {
        let exchange = Exchange::new(write, &self.metrics);
        let body = RequestBody::new(body, &exchange, self.limits.client_timeout);
        let sending = self.send(sent.map(|()| body), Arc::clone(&exchange));
        let got =
            if exchange.is_write() { without_its_client(sending).await } else { sending.await };
        got.map_err(|failure| failed(failure, &exchange))
    }

    /// The future that sends a request to the upstream. It does not borrow `self`, so it can be
    /// spawned.
    fn send(
        &self,
        sent: Request<RequestBody>,
        exchange: Arc<Exchange>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Failure>> + use<> {
        let upstream = Arc::clone(&self.upstream);
        let time_limit = self.limits.upstream_timeout;
        let of_head = sent.method() == Method::HEAD;
        async move {
            let (answer, connection) = upstream.send(sent, &exchange).await?;
            let (mut head, body) = answer.into_parts();
            if head.status == StatusCode::SWITCHING_PROTOCOLS {
                let detail = "the upstream switched protocols without an upgrade request";
                return Err(Failure::Broken(detail.to_owned()));
            }
            headers::to_client(
                &mut head.headers,
                of_head || head.status == StatusCode::NOT_MODIFIED,
            );
            head.version = Version::HTTP_11;
            let body = ResponseBody::new(body, connection, &exchange, &upstream, time_limit);
            Ok(Response::from_parts(head, body))
        }
    }

    /// Counts and logs a refusal, and renders its response.
    fn refuse(&self, head: &Parts, problem: &Problem) -> Response<AnswerBody> {
        self.metrics.outcome(problem.code.as_str());
        let trace_id = leasehold_client::new_request_id().unwrap_or_else(|_| "none".to_owned());
        tracing::info!(
            target: "leasehold_fence_proxy::refused",
            code = problem.code.as_str(),
            %trace_id,
            method = %head.method,
            resource = problem.resource,
            token = problem.token,
            highest_token = problem.highest_token,
            detail = problem.detail,
            "refused"
        );
        problem.answer(&trace_id).map(|body| Either::Left(Full::new(body)))
    }
}

/// Runs `sending` in its own task, so that it goes on if the client disconnects. The upstream's
/// response proves that the write is over. If the write were aborted instead, newer tokens would
/// have to wait for the whole of `--upstream-settle`.
async fn without_its_client(
    sending: impl Future<Output = Result<Response<ResponseBody>, Failure>> + Send + 'static,
) -> Result<Response<ResponseBody>, Failure> {
    let sent = tokio::spawn(sending).await;
    sent.unwrap_or_else(|error| Err(Failure::Broken(error.to_string())))
}

/// Reads and discards the body of a refused request in the background. A request with `Expect` is
/// skipped, because reading its body would make hyper send `100 Continue`.
fn read_leftover(head: &Parts, mut body: Incoming) {
    if head.headers.contains_key(EXPECT) {
        return;
    }
    drop(tokio::spawn(timeout(LEFTOVER_TIMEOUT, async move {
        let mut left = LEFTOVER_BYTES_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if left == 0 {
                return;
            }
        }
    })));
}

fn refused(refused: Refused) -> Problem {
    let detail = refused.to_string();
    let problem = match &refused {
        Refused::Stale { resource, token, highest } => {
            Problem::stale(resource, *token, *highest).or_new_service()
        }
        Refused::Used { resource, token, .. } => {
            Problem::about(Code::TokenUsed, resource, *token, detail)
        }
        Refused::OlderInFlight { resource, token, .. } => {
            Problem::about(Code::OlderInFlight, resource, *token, detail)
        }
        Refused::Invalid { .. } => Problem::new(Code::InvalidRequest, detail),
        Refused::Full { .. } => Problem::new(Code::Overloaded, detail),
        other => {
            tracing::error!(error = %other, "the highest token could not be recorded in the \
                proxy's data directory, so the request is refused");
            Problem::new(Code::StorageFailed, detail)
        }
    };
    match refused.retry_after() {
        Some(after) => problem.retry_after(after),
        None if problem.code.status() == 503 => problem.retry_after(Duration::from_secs(1)),
        None => problem,
    }
}

/// Describes an upstream failure, and whether the request may have taken effect.
fn failed(failure: Failure, exchange: &Exchange) -> Problem {
    let fate = match (exchange.has_begun(), exchange.is_write()) {
        (false, _) => "nothing was sent to the upstream",
        (true, true) => {
            "the write may have happened, so requests with a newer token wait until the upstream \
             has had time to finish it"
        }
        (true, false) => "the outcome of the request is unknown",
    };
    match (exchange.why_cut(), failure) {
        (Some(Cut::ClientSilent), _) => Problem::new(
            Code::RequestTimeout,
            format!("the client's request body did not arrive in time (--client-timeout): {fate}"),
        ),
        (Some(Cut::ClientGone), _) => Problem::new(
            Code::InvalidRequest,
            format!("the client's request body ended early: {fate}"),
        ),
        (Some(Cut::TooLong), _) => Problem::new(
            Code::UpstreamTimeout,
            format!("the write took too long (--write-max) and was aborted: {fate}"),
        ),
        (Some(Cut::NotReady), _) => {
            let detail = format!(
                "the proxy lost the lock that makes it the only proxy of its upstream: {fate}"
            );
            Problem::new(Code::NotReady, detail).retry_after(Duration::from_secs(1))
        }
        (None, Failure::Closed(problem)) => problem,
        (None, Failure::Unreachable(why)) => Problem::new(
            Code::UpstreamFailed,
            format!("the upstream cannot be reached: {why}; {fate}"),
        ),
        (None, Failure::Broken(why)) => Problem::new(
            Code::UpstreamFailed,
            format!("the upstream did not answer: {why}; {fate}"),
        ),
        (None, Failure::Silent) => {
            Problem::new(Code::UpstreamTimeout, format!("the upstream timed out; {fate}"))
        }
    }
}
