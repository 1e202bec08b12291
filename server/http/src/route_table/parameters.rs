//! Declarations of the query parameters, path parameters and headers that several routes share.
//! Their descriptions and schemas appear in the OpenAPI document.

use crate::request::query::{LIMIT, LIMIT_DEFAULT};
use crate::router::{Parameter, Where};
use leasehold_wire::api::schema::{self, CLIENT_ID_MAX, REQUEST_ID_MAX, RESOURCE_MAX, Schemas};
use leasehold_wire::api::{Release, WorkOutcome};
use serde_json::{Value, json};

pub(super) fn query(name: &'static str, description: &'static str, schema: Value) -> Parameter {
    Parameter::new(Where::Query, name, description, schema)
}

pub(super) fn time(name: &'static str, description: &'static str) -> Parameter {
    query(name, description, json!({ "type": "string", "format": "date-time" }))
}

pub(super) fn resource(description: &'static str) -> Parameter {
    query("resource", description, schema::name(RESOURCE_MAX).to_value())
}

pub(super) fn prefix(description: &'static str) -> Parameter {
    name_part("prefix", description)
}

pub(super) fn name_part(name: &'static str, description: &'static str) -> Parameter {
    let schema =
        json!({ "type": "string", "maxLength": RESOURCE_MAX, "pattern": schema::NO_CONTROL });
    query(name, description, schema)
}

pub(super) fn domain(description: &'static str) -> Parameter {
    // A domain is the first part of a resource's name, so it has no slash.
    let schema = json!({
        "type": "string",
        "minLength": 1,
        "maxLength": RESOURCE_MAX,
        "pattern": r"^[^/\x00-\x1f\x7f]*$",
    });
    query("domain", description, schema)
}

pub(super) fn client_id(description: &'static str) -> Parameter {
    query("client_id", description, schema::name(CLIENT_ID_MAX).to_value())
}

pub(super) fn client_filter() -> Parameter {
    client_id("The client id to filter by.")
}

pub(super) fn reason(description: &'static str) -> Parameter {
    query("reason", description, schema::name(schema::REASON_MAX).to_value())
}

pub(super) fn text(name: &'static str, description: &'static str) -> Parameter {
    query(name, description, json!({ "type": "string" }))
}

pub(super) fn words(
    name: &'static str,
    description: &'static str,
    words: &'static [&'static str],
) -> Parameter {
    query(name, description, json!({ "type": "string", "enum": words }))
}

pub(super) fn limit() -> Parameter {
    let schema = json!({
        "type": "integer",
        "minimum": LIMIT.start(),
        "maximum": LIMIT.end(),
        "default": LIMIT_DEFAULT,
    });
    query(
        "limit",
        "The maximum number of items in a page. Only a page without `next_cursor` is the last.",
        schema,
    )
}

pub(super) fn cursor() -> Parameter {
    text(
        "cursor",
        "The `next_cursor` of the previous page. It is opaque, and valid only for the same list.",
    )
}

pub(super) fn consistency() -> Parameter {
    let description = "The read consistency, by default `linearizable`. A `stale` read uses this \
                       node's own state, without asking the leader.";
    words("consistency", description, &["linearizable", "stale"])
}

pub(super) fn lease_id() -> Parameter {
    let schema = json!({ "type": "string", "pattern": schema::HEX_ID });
    Parameter::new(Where::Path, "id", "The id of the lease.", schema)
}

pub(super) fn idempotency_key() -> Parameter {
    let description = "An idempotency key, like `request_id` in the body, bare or as a quoted \
                       string. If both are given, they must be equal.";
    let schema = json!({
        "type": "string",
        "minLength": 1,
        "maxLength": REQUEST_ID_MAX,
        "pattern": schema::NO_CONTROL,
    });
    Parameter::new(Where::Header, "Idempotency-Key", description, schema)
}

/// The schema of a body that is a file.
pub(super) fn outcome_headers() -> [Parameter; 2] {
    let outcome = "The `outcome`, unless the body has one. Unlike that field, it cannot make a \
                   release fail at a node of release 0.8.0.";
    let words = json!({ "type": "string", "enum": WorkOutcome::WORDS });
    let exit_code = "The `exit_code`, unless the body has one.";
    let byte = json!({ "type": "integer", "minimum": 0, "maximum": 255 });
    [
        Parameter::new(Where::Header, Release::OUTCOME_HEADER, outcome, words),
        Parameter::new(Where::Header, Release::EXIT_CODE_HEADER, exit_code, byte),
    ]
}

pub(super) fn binary(_: &mut Schemas) -> Value {
    json!({ "type": "string", "format": "binary" })
}

pub(super) fn if_match() -> Parameter {
    Parameter::new(
        Where::Header,
        "If-Match",
        "The `ETag` that the caller saw, weak or strong, a list of them, or `*`. If none is \
         the current one, nothing is changed.",
        json!({ "type": "string" }),
    )
}

pub(super) fn if_none_match() -> Parameter {
    Parameter::new(
        Where::Header,
        "If-None-Match",
        "The value `*`, which makes the request fail if the object already exists.",
        // A pattern instead of `const`, because client generators do not support a constant in a
        // header.
        json!({ "type": "string", "pattern": r"^\*$" }),
    )
}
