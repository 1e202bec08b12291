//! Typed calls of the API, with deadlines, paging and the fallback to this node's copy.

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
use std::fmt::Display;

const READ_MS: u64 = 2_000;
/// For reads while the leader is away, so that a page does not wait for it block by block.
const SHORT_READ_MS: u64 = 250;
/// For [`LEADERLESS_ROUTES`] reads, which wait up to two seconds for silent nodes and then name them.
const LEADERLESS_READ_MS: u64 = 4_000;
/// An upload compiles, and a new voter catches up.
const ACTION_MS: u64 = 60_000;
/// The routes that take `consistency=stale`.
const STALE_READ_ROUTES: [&str; 4] = ["/v1/lock", "/v1/locks", "/v1/leases", "/v1/clients"];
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
const PAGE_SIZES: [u64; 3] = [25, 50, 200];
const PAGE_SIZE_DEFAULT: u64 = 50;
const API_PAGE_SIZE_MAX: usize = 1_000;
/// A filtered page may be empty without being the last, so items alone do not bound a walk.
const PAGES_MAX: usize = 200;

/// The API, and what the calls of one page have learnt about it.
pub(crate) struct Client<'a> {
    api: Block<&'a dyn Api>,
    is_leader_missing: Cell<bool>,
    pub(crate) stale: Cell<bool>,
    /// What the API has warned of in its answers.
    pub(crate) warnings: RefCell<Vec<String>>,
    /// The `Set-Cookie` of a call.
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

    /// Reads the node's statistics, which every page shows.
    pub(crate) async fn stats(&self) -> Block<Stats<'static>> {
        let stats: Block<Stats<'_>> = self.read("/v1/stats").await;
        self.is_leader_missing.set(stats.as_ref().is_ok_and(|stats| stats.leader.is_none()));
        stats
    }

    /// Reads what this node knows by itself.
    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Block<T> {
        let request = Request { method: "GET".into(), path: path.into(), ..Request::default() };
        self.send(request, READ_MS, false).await?.parse()
    }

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

/// An answer that is not parsed yet. Until then nothing depends on its type, so the way of a call
/// is compiled once.
struct Body {
    status: u16,
    bytes: Bytes,
    writes: bool,
}

impl Body {
    fn parse<T: DeserializeOwned>(&self) -> Block<T> {
        serde_json::from_slice(&self.bytes).map_err(|error| self.unreadable(&error))
    }

    /// A leader of another release may answer in another shape, after it has acted.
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
    /// Absent on the first page.
    pub(crate) first: Option<Link>,
    /// Absent on the last page.
    pub(crate) next: Option<Link>,
    pub(crate) sizes: Vec<(u64, Link)>,
}

/// A request to the API, before it is sent.
#[derive(Clone)]
#[must_use]
pub(crate) struct Call<'a> {
    client: &'a Client<'a>,
    input: &'a Input,
    here: Link,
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

    /// An empty value is left out.
    pub(crate) fn query(self, key: &str, value: impl Display) -> Self {
        Self { target: self.target.with(key, value), ..self }
    }

    /// Copies fields of the page's query or form.
    pub(crate) fn copy_fields(self, keys: &[&str]) -> Self {
        let input = self.input;
        keys.iter().fold(self, |call, key| call.query(key, input.value(key)))
    }

    pub(crate) fn header(mut self, name: &str, value: impl Display) -> Self {
        self.request.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Leaves out the fields that are `null`, which the API refuses.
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

    /// Marks a POST that changes nothing, so that it has no outcome to be unsure of.
    pub(crate) fn read_only(self) -> Self {
        Self { writes: false, ..self }
    }

    pub(crate) async fn send<T: DeserializeOwned>(self) -> Block<T> {
        // Boxed, or each page's future would contain a copy of this one for each of its calls.
        self.fetch().boxed_local().await?.parse()
    }

    /// Reads something that the page can do without. A silent node then does not delay the page.
    pub(crate) async fn send_with_short_timeout<T: DeserializeOwned>(self) -> Block<T> {
        self.send_within(SHORT_READ_MS).boxed_local().await?.parse()
    }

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

    /// The part of a list that the page's `limit` and `cursor` select.
    pub(crate) async fn list<T: DeserializeOwned>(self) -> Block<List<T>> {
        let (input, here) = (self.input, self.here.clone());
        let limit = input.number("limit")?.unwrap_or(PAGE_SIZE_DEFAULT);
        let page: Page<'_, T> = self.query("limit", limit).copy_fields(&["cursor"]).send().await?;
        Ok(List {
            items: page.items,
            total: page.total,
            limit,
            next: page.next_cursor.map(|cursor| here.with("cursor", cursor)),
            sizes: PAGE_SIZES.map(|size| (size, here.with("limit", size))).into(),
            first: input.has_any(&["cursor"]).then_some(here),
        })
    }

    /// The whole list from the leader, or a failure: never a part of it, nor a stale copy.
    pub(crate) async fn all<T: DeserializeOwned>(self, max: usize) -> Block<Vec<T>> {
        let mut call = self.query("limit", API_PAGE_SIZE_MAX);
        let mut items = Vec::new();
        for _ in 0..PAGES_MAX {
            let page: Page<'_, T> = call.send_within(call.read_ms()).await?.parse()?;
            items.extend(page.items);
            match page.next_cursor {
                _ if items.len() > max => break,
                Some(cursor) => call = call.query("cursor", cursor),
                None => return Ok(items),
            }
        }
        let detail = format!(
            "The result has more rows than the limit of {}. Narrow the search.",
            format::number(max as u64)
        );
        Err(Failure { title: "Too many rows", ..Failure::new(422, Code::TooLarge, detail) })
    }
}
