//! A fake API that makes its answers from the schemas, and the requests of a browser.

use crate::link::{Link, link};
use crate::{Api, Request, Response, respond};
use bytes::Bytes;
use fastrand::Rng;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, ready};
use leasehold_wire::api::{self, Code, Page, Problem, Time, schema::Schemas};
use serde_json::{Map, Value, json};
use std::cell::RefCell;
use std::sync::LazyLock;

pub(super) const ODD_NAMES: [&str; 6] = [
    "a/../b//c?d=e&f#g",
    "\"'><odd>&amp;",
    "100% + %2F",
    "שלום\u{202e}👩\u{200d}💻",
    "=SUM(1,2)",
    " padded ",
];
pub(super) const NOW: Time = Time(1_777_863_600_000);

/// The schema of each read by its path, and the schemas that those refer to by name.
static SCHEMAS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let mut of = Schemas::default();
    let reads = [
        ("access", of.answer::<api::Access>()),
        ("attention", of.answer::<api::Attention<'_>>()),
        ("audit", of.answer::<Page<'_, api::AuditRecord<'_>>>()),
        ("bindings", of.answer::<Page<'_, api::Binding>>()),
        ("bindings/*", of.answer::<api::Binding>()),
        ("clients", of.answer::<Page<'_, api::ClientSummary<'_>>>()),
        ("cluster", of.answer::<api::Cluster<'_>>()),
        ("credentials", of.answer::<Page<'_, api::Credential>>()),
        ("domain-states", of.answer::<api::DomainStates>()),
        ("domains", of.answer::<Page<'_, api::Domain<'_>>>()),
        ("domains/*", of.answer::<api::Domain<'_>>()),
        ("gate", of.answer::<api::Gate>()),
        ("grants", of.answer::<Page<'_, api::GrantRecord<'_>>>()),
        ("grants/*", of.answer::<api::GrantMatches<'_>>()),
        ("health", of.answer::<api::HealthReport>()),
        ("jobs", of.answer::<Page<'_, api::Job<'_>>>()),
        ("journal", of.answer::<api::Journal>()),
        ("leases", of.answer::<Page<'_, api::Lease<'_>>>()),
        ("leases/*", of.answer::<api::Lease<'_>>()),
        ("lock", of.answer::<api::Lock<'_>>()),
        ("lock/*", of.answer::<api::Why<'_>>()),
        ("locks", of.answer::<Page<'_, api::LockSummary<'_>>>()),
        ("performance", of.answer::<api::Performance>()),
        ("policies", of.answer::<Page<'_, api::Policy>>()),
        ("policies/*", of.answer::<api::Policy>()),
        ("ready-policies", of.answer::<Page<'_, api::Policy>>()),
        ("refusals", of.answer::<api::Refusals>()),
        ("stale-holders", of.answer::<api::StaleHolders>()),
        ("stats", of.answer::<api::Stats<'_>>()),
        ("verdicts", of.answer::<api::Verdicts>()),
    ];
    of.into_components().into_iter().chain(reads.map(|(path, it)| (path.into(), it))).collect()
});

/// An answer to a read in which every text is `text`. With seed 0 every field is there, every
/// number is 1 and every list has one item; other seeds vary all that.
pub(super) fn sample(request: &Request, text: &str, seed: u64) -> Response {
    let path = match request.path.trim_start_matches("/v1/") {
        "whoami" => {
            let rights = json!({"role": "admin", "scopes": [], "read_scopes": [], "auth": "transitional", "open": seed > 0});
            let names = ["principal", "credential"].map(|key| (key.to_owned(), json!(text)));
            return answer(
                &rights.as_object().cloned().into_iter().flatten().chain(names).collect(),
            );
        }
        "domains" if request.query.contains("domain=") => "domains/one",
        path => path,
    };
    let key = path.split_once('/').map_or(path.to_owned(), |(first, _)| format!("{first}/*"));
    let mut rng = Rng::with_seed(seed);
    let mut pick = |count: usize| if seed == 0 { 1 % count } else { rng.usize(..count) };
    SCHEMAS.get(&key).map_or(problem(404, Code::NotFound), |it| answer(&fill(it, text, &mut pick)))
}

fn fill(schema: &Value, text: &str, pick: &mut dyn FnMut(usize) -> usize) -> Value {
    if let Some((_, name)) = schema["$ref"].as_str().and_then(|path| path.rsplit_once('/')) {
        return fill(&SCHEMAS[name], text, pick);
    }
    if let Some(words) = schema["enum"].as_array() {
        return words[pick(words.len())].clone();
    }
    if let Some(forms) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        return fill(&forms[pick(forms.len())], text, pick);
    }
    match schema["type"].as_str().or_else(|| schema["type"][1 - pick(2)].as_str()) {
        _ if schema["const"].is_string() => schema["const"].clone(),
        Some("string") if schema["format"] == "date-time" => json!(NOW),
        Some("string") if schema["pattern"] == api::schema::HEX_ID => json!("a".repeat(32)),
        Some("string") => json!(text),
        Some("integer" | "number") => json!(pick(3)),
        Some("boolean") => json!(pick(2) == 1),
        Some("array") => (0..pick(3)).map(|_| fill(&schema["items"], text, pick)).collect(),
        Some("object") => {
            let Some(fields) = schema["properties"].as_object() else {
                return json!({ text: fill(&schema["additionalProperties"], text, pick) });
            };
            let required = schema["required"].as_array().cloned().unwrap_or_default();
            let fields = fields.iter().filter_map(|(key, field)| {
                let present = required.contains(&json!(key)) || pick(2) == 1;
                (present && key != "next_cursor").then(|| (key, fill(field, text, pick)))
            });
            fields.collect()
        }
        _ => Value::Null,
    }
}

pub(super) fn answer(body: &Value) -> Response {
    Response::new(200, "application/json", body.to_string())
}

/// Answers as `api` does, but lets `edit` change the body of the answer for `path`.
pub(super) fn edited(
    api: impl Fn(&Request) -> Response,
    path: &'static str,
    edit: impl Fn(&mut Value),
) -> impl Fn(&Request) -> Response {
    move |call| {
        let response = api(call);
        if call.path != path {
            return response;
        }
        let mut body = serde_json::from_slice(&response.body).expect("JSON");
        edit(&mut body);
        answer(&body)
    }
}

pub(super) fn problem(status: u16, code: Code) -> Response {
    Response { status, ..answer(&json!(Problem::new(status, code, "It went `<odd>` wrong."))) }
}

struct Fake<F>(F, RefCell<Vec<Request>>);

impl<F: Fn(&Request) -> Response> Api for Fake<F> {
    fn call(&self, request: Request) -> LocalBoxFuture<'_, Response> {
        self.1.borrow_mut().push(request.clone());
        ready(self.0(&request)).boxed_local()
    }

    fn cluster_name(&self) -> String {
        ODD_NAMES[1].to_owned()
    }

    fn other_nodes(&self) -> Vec<(u64, String)> {
        vec![(2, "../two/ui/".to_owned())]
    }

    fn now(&self) -> Time {
        NOW
    }
}

/// A response of the dashboard, and the calls that it made for it.
#[derive(Debug)]
pub(super) struct Visit {
    pub(super) status: u16,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: String,
    pub(super) bytes: Bytes,
    pub(super) calls: Vec<Request>,
}

pub(super) fn visit(request: Request, api: impl Fn(&Request) -> Response) -> Visit {
    let fake = Fake(api, RefCell::default());
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let Response { status, headers, body: bytes } = runtime.block_on(respond(request, &fake));
    let body = String::from_utf8_lossy(&bytes).into();
    Visit { status, headers, body, bytes, calls: fake.1.take() }
}

impl Visit {
    pub(super) fn header(&self, name: &str) -> &str {
        crate::message::find(&self.headers, name).unwrap_or_default()
    }

    pub(super) fn links(&self) -> impl Iterator<Item = String> {
        let rests = [" href=\"", " src=\"", " action=\""].map(|key| self.body.split(key).skip(1));
        rests.into_iter().flatten().filter_map(|rest| rest.split('"').next()).map(unescape)
    }

    pub(super) fn link(&self, start: &str) -> String {
        self.links().find(|link| link.starts_with(start)).expect(start)
    }

    pub(super) fn writes(&self) -> Vec<&Request> {
        self.calls.iter().filter(|call| call.method != "GET").collect()
    }
}

pub(super) fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("nothing to wait for")
}

pub(super) fn unescape(html: &str) -> String {
    let numeric = |html: String, c| html.replace(&format!("&#{};", c as u32), &String::from(c));
    "<>\"'&".chars().fold(html.replace("&amp;", "&#38;"), numeric)
}

pub(super) fn url(page: &str, fields: &[(&str, &str)]) -> Link {
    Link { pairs: fields.iter().map(|&(k, v)| (k.into(), v.into())).collect(), ..link(page) }
}

pub(super) fn get(url: impl ToString) -> Request {
    let url = url.to_string();
    let url = url.split('#').next().unwrap_or_default().trim_start_matches("./");
    let (page, query) = url.split_once('?').unwrap_or((url, ""));
    let path = format!("/ui/{page}");
    Request { method: "GET".into(), path, query: query.into(), ..Request::default() }
}

pub(super) fn form(to: &str, fields: &[(&str, &str)]) -> Request {
    post(to, "application/x-www-form-urlencoded", url("", fields).query().into())
}

pub(super) fn multipart(to: &str, fields: &[(&str, &str)], file: &[u8]) -> Request {
    const PART: &str = "--edge\r\nContent-Disposition: form-data; name=";
    let parts = fields.iter().map(|(key, value)| format!("{PART}\"{key}\"\r\n\r\n{value}\r\n"));
    let head = parts.collect::<String>() + PART + "\"file\"; filename=\"a.wasm\"\r\n\r\n";
    let body = [head.as_bytes(), file, b"\r\n--edge--\r\n"].concat();
    post(to, "multipart/form-data; boundary=edge", body)
}

fn post(to: &str, content_type: &str, body: Vec<u8>) -> Request {
    let headers = vec![("content-type".into(), content_type.into())];
    Request { method: "POST".into(), headers, body: body.into(), ..get(to) }
}
