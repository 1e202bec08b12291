//! Calls the service's API on behalf of a page, and parses the responses.
//!
//! Each page has one `Client`, and builds a `Call` for each request. Every request has a timeout,
//! so that the dashboard stays usable while the cluster has no leader, which is when operators need
//! it most. Once the leader is known to be missing, the page's further reads get a much shorter
//! timeout. A read of locks, jobs, leases or clients that fails with 503 is repeated with
//! `consistency=stale`, which this node answers from its own copy of the state. The page then says
//! that it may be out of date.
//!
//! A `Block<T>` is the data for one part of a page, or the `Failure` that the page shows in its
//! place.

use crate::failure::{Block, Failure};
use crate::format;
use crate::input::Input;
use crate::link::Link;
use crate::message::{Api, Request};
use bytes::Bytes;
use futures_util::FutureExt as _;
use leasehold_wire::api::{Code, Page, Problem, Stats};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::fmt::Display;

/// The timeout of an ordinary read.
const READ_MS: u64 = 2_000;
/// The timeout of a read while the leader is missing. With the ordinary timeout, a page would wait
/// two seconds for each read that it makes after another.
const SHORT_READ_MS: u64 = 250;
/// The timeout for [`LEADERLESS_ROUTES`]. Such a route may wait up to two seconds for nodes that do
/// not respond, and then names them in its response, so the timeout must be longer than that.
const LEADERLESS_READ_MS: u64 = 4_000;
/// The timeout of any request other than a GET. It is long because an upload waits for the policy
/// to compile, and a new voter must catch up with the log.
const ACTION_MS: u64 = 60_000;
/// The routes that accept `consistency=stale`, and then answer from this node's copy of the state.
const STALE_READ_ROUTES: [&str; 5] =
    ["/v1/lock", "/v1/locks", "/v1/jobs", "/v1/leases", "/v1/clients"];
/// The routes that need no leader.
const LEADERLESS_ROUTES: [&str; 8] = [
    "/v1/access",
    "/v1/attention",
    "/v1/cluster",
    "/v1/health",
    "/v1/journal",
    "/v1/performance",
    "/v1/refusals",
    "/v1/stale-holders",
];
/// The numbers of rows that the pager below a list offers.
const PAGE_SIZES: [u64; 3] = [25, 50, 200];
const PAGE_SIZE_DEFAULT: u64 = 50;
const API_PAGE_SIZE_MAX: usize = 1_000;
/// The most pages that `Call::all` reads. A page of a filtered list may be empty without being the
/// last, so a limit on the items alone would not limit the number of requests.
const PAGES_MAX: usize = 200;

/// The access to the API for one page, with what the responses to its calls have revealed so far.
pub(crate) struct Client<'a> {
    /// An error if the server has refused the browser's request. Every call then fails with it.
    api: Block<&'a dyn Api>,
    /// Whether the node knows no leader, or a read has failed with 503.
    is_leader_missing: Cell<bool>,
    /// Whether a read was answered from this node's copy of the state, and so may be out of date.
    pub(crate) stale: Cell<bool>,
    /// The `leasehold-warning` headers of the responses.
    pub(crate) warnings: RefCell<Vec<String>>,
    /// The last `Set-Cookie` that the API has sent. Sign-in and sign-out pass it on to the browser.
    pub(crate) cookie: Cell<Option<String>>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(api: Block<&'a dyn Api>) -> Self {
        Self {
            api,
            is_leader_missing: Cell::new(false),
            stale: Cell::new(false),
            warnings: RefCell::default(),
            cookie: Cell::new(None),
        }
    }

    /// Reads the node's statistics, which every page uses, and notes whether there is a leader.
    pub(crate) async fn stats(&self) -> Block<Stats<'static>> {
        let stats: Block<Stats<'_>> = self.read("/v1/stats").await;
        self.is_leader_missing.set(stats.as_ref().is_ok_and(|stats| stats.leader.is_none()));
        stats
    }

    /// Reads a route that this node answers without the leader.
    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Block<T> {
        let request = Request { method: "GET".into(), path: path.into(), ..Request::default() };
        self.send(request, READ_MS, false).await?.parse()
    }

    /// Sends a request, and turns an error response into a `Failure`. `writes` says whether the
    /// request may change something.
    async fn send(&self, mut request: Request, timeout_ms: u64, writes: bool) -> Block<Body> {
        request.headers.push(("leasehold-timeout-ms".into(), timeout_ms.to_string()));
        let response = self.api.clone()?.call(request).await;
        if let Some(cookie) = crate::message::find(&response.headers, "set-cookie") {
            self.cookie.set(Some(cookie.to_owned()));
        }
        let warnings = response.headers.into_iter().filter(|(name, _)| name == "leasehold-warning");
        self.warnings.borrow_mut().extend(warnings.map(|(_, text)| text));
        let body = Body { status: response.status, bytes: response.body, writes };
        match body.status {
            200..300 => Ok(body),
            _ => Err(body.parse::<Problem<'_>>()?.into()),
        }
    }
}

/// A response that is not parsed yet. Parsing it separately keeps the code that sends a request
/// free of type parameters, so that code is compiled once, and not once for each response type.
struct Body {
    status: u16,
    bytes: Bytes,
    /// Whether the request may have changed something.
    writes: bool,
}

impl Body {
    fn parse<T: DeserializeOwned>(&self) -> Block<T> {
        serde_json::from_slice(&self.bytes).map_err(|error| self.unreadable(&error))
    }

    /// The failure for a response that cannot be parsed. A leader of another release may have
    /// carried out a write and then answered in another format, so the outcome of a write is
    /// unknown.
    fn unreadable(&self, error: &serde_json::Error) -> Failure {
        let code = if self.writes { Code::OutcomeUnknown } else { Code::Internal };
        let detail = format!("The API's answer (status {}) cannot be read: {error}.", self.status);
        Failure::new(502, code, detail)
    }
}

/// One page of a list, with the links of its pager.
#[derive(Debug)]
pub(crate) struct List<T> {
    pub(crate) items: Vec<T>,
    pub(crate) total: Option<u64>,
    pub(crate) limit: u64,
    /// The link to the first page, or `None` on the first page.
    pub(crate) first: Option<Link>,
    /// The link to the next page, or `None` on the last page.
    pub(crate) next: Option<Link>,
    /// Each page size on offer, with the link that selects it.
    pub(crate) sizes: Vec<(u64, Link)>,
}

impl<T> List<T> {
    fn new(
        input: &Input,
        here: Link,
        limit: u64,
        items: Vec<T>,
        total: Option<u64>,
        next: Option<Link>,
    ) -> Self {
        let sizes = PAGE_SIZES.map(|size| (size, here.with("limit", size))).into();
        Self { items, total, limit, next, sizes, first: input.has_any(&["cursor"]).then_some(here) }
    }
}

/// A request to the API, before it is sent.
#[derive(Clone)]
#[must_use]
pub(crate) struct Call<'a> {
    client: &'a Client<'a>,
    input: &'a Input,
    /// The dashboard's page that makes the call. The links of a pager are built from it.
    here: Link,
    /// The path and the query of the API's route.
    target: Link,
    request: Request,
    writes: bool,
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        client: &'a Client<'a>,
        input: &'a Input,
        here: Link,
        method: &str,
        target: Link,
    ) -> Self {
        let request =
            Request { method: method.into(), path: target.page.clone(), ..Request::default() };
        Self { client, input, here, target, request, writes: method != "GET" }
    }

    /// Sets a query parameter. An empty value is left out.
    pub(crate) fn query(self, key: &str, value: impl Display) -> Self {
        Self { target: self.target.with(key, value), ..self }
    }

    /// Copies these fields of the browser's query or form into the query of the call.
    pub(crate) fn copy_fields(self, keys: &[&str]) -> Self {
        let input = self.input;
        keys.iter().fold(self, |call, key| call.query(key, input.value(key)))
    }

    pub(crate) fn header(mut self, name: &str, value: impl Display) -> Self {
        self.request.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets a JSON body, without the top-level fields that are `null`, which the API would refuse.
    pub(crate) fn json(self, body: impl Serialize) -> Self {
        let mut body = serde_json::to_value(body).unwrap_or_default();
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        self.bytes("application/json", body.to_string().into())
    }

    pub(crate) fn bytes(mut self, content_type: &str, body: Bytes) -> Self {
        self.request.body = body;
        self.header("content-type", content_type)
    }

    /// Marks a POST that changes nothing, such as a test of a policy. If its response cannot be
    /// parsed, the page then does not warn that an action may have taken effect.
    pub(crate) fn read_only(self) -> Self {
        Self { writes: false, ..self }
    }

    pub(crate) async fn send<T: DeserializeOwned>(self) -> Block<T> {
        // Without the box, the future of a page would contain the state of `fetch` once for each
        // call.
        self.fetch().boxed_local().await?.parse()
    }

    /// Reads something that the page can do without, so that a node that does not respond delays
    /// the page only briefly.
    pub(crate) async fn send_with_short_timeout<T: DeserializeOwned>(self) -> Block<T> {
        self.send_within(SHORT_READ_MS).boxed_local().await?.parse()
    }

    /// Sends the request. A read that fails with 503 falls back to this node's copy of the state,
    /// if its route allows that. If the fallback fails too, the first failure is returned.
    async fn fetch(self) -> Block<Body> {
        if self.request.method != "GET" {
            return self.send_within(ACTION_MS).await;
        }
        let Client { is_leader_missing, stale, .. } = self.client;
        let read = self.send_within(self.read_ms()).await;
        if !matches!(read, Err(Failure { status: 503, .. })) {
            return read;
        }
        is_leader_missing.set(true);
        if !STALE_READ_ROUTES.contains(&self.request.path.as_str()) {
            return read;
        }
        let copy = self.query("consistency", "stale").send_within(READ_MS).await;
        copy.inspect(|_| stale.set(true)).or(read)
    }

    fn read_ms(&self) -> u64 {
        if LEADERLESS_ROUTES.contains(&self.request.path.as_str()) {
            return LEADERLESS_READ_MS;
        }
        if self.client.is_leader_missing.get() { SHORT_READ_MS } else { READ_MS }
    }

    async fn send_within(&self, timeout_ms: u64) -> Block<Body> {
        let request = Request { query: self.target.query(), ..self.request.clone() };
        self.client.send(request, timeout_ms, self.writes).await
    }

    /// Reads the page of a list that the browser's `limit` and `cursor` select.
    pub(crate) async fn list<T: DeserializeOwned>(self) -> Block<List<T>> {
        let input = self.input;
        self.list_after(input.value("cursor")).await
    }

    /// Like `list`, for a page whose own cursor differs from the API's `cursor`.
    pub(crate) async fn list_after<T: DeserializeOwned>(self, cursor: &str) -> Block<List<T>> {
        let (input, here) = (self.input, self.here.clone());
        let limit = input.number("limit")?.unwrap_or(PAGE_SIZE_DEFAULT);
        let page: Page<'_, T> = self.query("limit", limit).query("cursor", cursor).send().await?;
        let next = page.next_cursor.map(|cursor| here.with("cursor", cursor));
        Ok(List::new(input, here, limit, page.items, page.total, next))
    }

    /// Like `list`, but in an order that the API does not offer. It reads the whole list, which may
    /// have at most `max` items. Its cursor is the number of items to skip.
    pub(crate) async fn sorted_list<T: DeserializeOwned>(
        self,
        max: usize,
        order: fn(&T, &T) -> Ordering,
    ) -> Block<List<T>> {
        let (input, here) = (self.input, self.here.clone());
        let limit = input.number("limit")?.unwrap_or(PAGE_SIZE_DEFAULT).max(1);
        let skipped = input.number("cursor")?.unwrap_or(0);
        let mut all: Vec<T> = self.all(max).await?;
        all.sort_by(order);
        let (total, end) = (all.len() as u64, skipped.saturating_add(limit));
        let items = all.into_iter().skip(skipped as usize).take(limit as usize).collect();
        let next = (end < total).then(|| here.with("cursor", end));
        Ok(List::new(input, here, limit, items, Some(total), next))
    }

    /// Reads every page of a list, and fails if it has more than `max` items. It never returns a
    /// part of the list or a stale copy, which the caller would take for the whole and current
    /// list.
    pub(crate) async fn all<T: DeserializeOwned>(self, max: usize) -> Block<Vec<T>> {
        self.all_within(max, usize::MAX).await
    }

    /// Like `all`, but also fails if the list has more than `bytes_max` bytes of JSON.
    pub(crate) async fn all_within<T: DeserializeOwned>(
        self,
        max: usize,
        bytes_max: usize,
    ) -> Block<Vec<T>> {
        let mut call = self.query("limit", API_PAGE_SIZE_MAX);
        let (mut items, mut bytes) = (Vec::new(), 0);
        for _ in 0..PAGES_MAX {
            let body = call.send_within(call.read_ms()).await?;
            bytes += body.bytes.len();
            let page: Page<'_, T> = body.parse()?;
            items.extend(page.items);
            match page.next_cursor {
                _ if items.len() > max || bytes > bytes_max => break,
                Some(cursor) => call = call.query("cursor", cursor),
                None => return Ok(items),
            }
        }
        let limit = match bytes > bytes_max {
            true => format!("{} MiB", bytes_max >> 20),
            false => format!("{} rows", format::number(max as u64)),
        };
        let detail = format!("The result exceeds the limit of {limit}. Narrow the search.");
        Err(Failure { title: "Too many rows", ..Failure::new(422, Code::TooLarge, detail) })
    }
}
