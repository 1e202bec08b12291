//! Builds the OpenAPI document. Its paths come from the declarations in the route table, and its
//! schemas come from the types in `leasehold_wire`.

use super::{examples, problems};
use crate::request::{TIMEOUT, TIMEOUT_MS_MAX, upload::WASM};
use crate::router::{AnsweredBy, Body, Gives, Mark, Parameter, Route, Where};
use leasehold_wire::api::schema::Schemas;
use leasehold_wire::api::{Code, Problem};
use serde_json::{Map, Value, json};

const DESCRIPTION: &str = "A lock service with fencing tokens. A grant carries a token that is \
    strictly larger than every one before it for the same resource; storage that remembers the \
    largest token it saw refuses writes of a holder that has lost its lock without noticing.\n\n\
    Request bodies with an unknown or repeated field are refused. An optional field that is `null` \
    counts as absent, except `scopes` and `expires_in_ms` of a credential. Answers may gain fields. \
    Tokens, versions of policies and revisions of bindings are numbers below 2^53; other revisions, \
    cursors and ids are opaque strings. Lengths of names count bytes of UTF-8.\n\n\
    A field of the body in the query of a POST is refused. Other input that has no effect, such \
    as a credential that the node does not check, is named in a `Leasehold-Warning` header.";

pub(super) fn build<'r>(routes: impl Iterator<Item = &'r Route>) -> Value {
    let mut schemas = Schemas::default();
    let problem = schemas.answer::<Problem<'static>>();
    let (mut paths, mut tags) = (Map::new(), Vec::new());
    for route in routes {
        // A route without a tag, such as a page of the dashboard, is not part of the API.
        let Some((tag, description)) = route.about.tag else { continue };
        tags.push(json!({ "name": tag, "description": description }));
        let described = operation(route, tag, &problem, &mut schemas);
        let method = route.method.as_str().to_ascii_lowercase();
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[method] = described;
    }
    tags.dedup();
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Leasehold",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        // A relative URL stands for the node that served the document, under whichever name it was
        // reached.
        "servers": [{ "url": "/" }],
        "tags": tags,
        // The empty entry says that a credential is optional, because a node may run without
        // authentication.
        "security": [{}, { "bearer": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.into_components(),
            "securitySchemes": { "bearer": { "type": "http", "scheme": "bearer" } },
        },
    });
    super::generators::adapt_schemas(&mut document["components"]["schemas"]);
    examples::add_to(&mut document);
    document
}

fn operation(route: &Route, tag: &str, problem: &Value, schemas: &mut Schemas) -> Value {
    let about = &route.about;
    let mut operation = json!({
        "operationId": operation_id(route),
        "tags": [tag],
        "summary": about.summary,
        "description": about.description,
        "responses": responses(route, problem, schemas),
    });
    let shared = (!route.is_ops()).then(timeout);
    let parameters: Vec<Value> = about.parameters.iter().chain(&shared).map(parameter).collect();
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(shape) = about.request {
        let kind = if matches!(route.body, Body::Wasm) { WASM } else { "application/json" };
        operation["requestBody"] = json!({
            "required": !about.request_optional,
            "content": { kind: { "schema": shape(schemas) } },
        });
    }
    match route.permission.role() {
        None => operation["security"] = json!([]),
        Some(role) => {
            operation["x-leasehold-role"] = role.as_str().into();
            operation["x-leasehold-scoped"] = route.is(Mark::Scoped).into();
        }
    }
    operation
}

/// The route's name in camel case. Some routes are also served without `/v1`, such as
/// `/acquire-lock`, and that copy gets the suffix `AtRoot`. These ids must not change, because
/// generated clients name their functions after them.
pub(super) fn operation_id(route: &Route) -> String {
    let mut words = route.name.split('-');
    let mut id = words.next().unwrap_or_default().to_owned();
    for word in words {
        let (first, rest) = word.split_at(1);
        id.push_str(&first.to_ascii_uppercase());
        id.push_str(rest);
    }
    if !route.is_ops() && !route.path.starts_with("/v1/") {
        id.push_str("AtRoot");
    }
    id
}

/// The header `Leasehold-Timeout-Ms`, which all routes accept except the probes and `/metrics`.
fn timeout() -> Parameter {
    let description = "The caller's remaining timeout, in milliseconds. The node starts no work \
                       for a request that has timed out.";
    let schema = json!({ "type": "integer", "minimum": 1, "maximum": TIMEOUT_MS_MAX });
    Parameter::new(Where::Header, TIMEOUT, description, schema)
}

fn parameter(parameter: &Parameter) -> Value {
    let place = match parameter.place {
        Where::Query => "query",
        Where::Path => "path",
        Where::Header => "header",
    };
    json!({
        "name": parameter.name,
        "in": place,
        "required": parameter.required,
        "description": parameter.description,
        "schema": parameter.schema,
    })
}

fn responses(route: &Route, problem: &Value, schemas: &mut Schemas) -> Value {
    let mut responses = Map::new();
    responses.insert("200".to_owned(), success_response(route, schemas));
    let pairs = problems::of(route);
    for pairs in pairs.chunk_by(|one, other| one.0 == other.0) {
        let codes: Vec<Code> = pairs.iter().map(|(_, code)| *code).collect();
        responses
            .insert(pairs[0].0.to_string(), error_response(route, pairs[0].0, &codes, problem));
    }
    responses.into()
}

fn success_response(route: &Route, schemas: &mut Schemas) -> Value {
    let (about, mut headers) = (&route.about, Map::new());
    headers.insert("Leasehold-Warning".to_owned(), warning());
    if about.revised {
        // `Either` marks a route that allows a stale read. Such a read reports its age instead of a
        // revision.
        let always = route.answers != AnsweredBy::Either;
        let description = "The revision of the state that the response reflects.";
        headers.insert("Leasehold-Revision".to_owned(), header(always, "string", description));
    }
    if route.answers == AnsweredBy::Either {
        let description = "The maximum age of a stale read, in milliseconds. Absent if unknown.";
        headers.insert("Leasehold-Age-Ms".to_owned(), header(false, "integer", description));
    }
    for (name, always, description) in &about.headers {
        let kind = if *name == "ETag" { "string" } else { "integer" };
        headers.insert((*name).to_owned(), header(*always, kind, description));
    }
    if route.answers != AnsweredBy::Here {
        headers.insert("Leasehold-Leader".to_owned(), leader());
    }
    let mut response = json!({ "description": "The request succeeded.", "headers": headers });
    if let Some(shape) = about.answer {
        let kind = match route.gives {
            Gives::Events => "text/event-stream",
            Gives::File => "application/octet-stream",
            Gives::Text => "text/plain",
            _ => "application/json",
        };
        response["content"] = json!({ kind: { "schema": shape(schemas) } });
    }
    response
}

fn error_response(route: &Route, status: u16, codes: &[Code], problem: &Value) -> Value {
    let meanings: Vec<String> =
        codes.iter().map(|code| format!("- `{code}`: {}", code.meaning())).collect();
    let mut headers = json!({
        "Leasehold-Trace-Id": header(true, "string", "The id that identifies the request in logs."),
        "Leasehold-Warning": warning(),
    });
    if status == 429 || status == 503 {
        let description = "The delay before a retry, in seconds.";
        headers["Retry-After"] = header(false, "integer", description);
    }
    if route.answers != AnsweredBy::Here || codes.contains(&Code::NoLeader) {
        headers["Leasehold-Leader"] = leader();
    }
    json!({
        "description": meanings.join("\n"),
        "headers": headers,
        "content": { "application/problem+json": { "schema": problem } },
        "x-leasehold-codes": codes,
    })
}

fn warning() -> Value {
    let description = "A warning about input that had no effect. It may be repeated.";
    header(false, "string", description)
}

fn leader() -> Value {
    let description = "The leader's node id. It is sent if the request was forwarded, or if only \
                       the leader could serve it.";
    header(false, "integer", description)
}

fn header(required: bool, kind: &str, description: &str) -> Value {
    let mut schema = json!({ "type": kind });
    if kind == "integer" {
        schema["format"] = "int64".into();
    }
    json!({ "required": required, "description": description, "schema": schema })
}
