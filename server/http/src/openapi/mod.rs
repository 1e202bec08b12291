//! `GET /v1/openapi.json`: the API as an OpenAPI 3.1 document.
//!
//! Methods and paths come from the route table, and schemas from the wire types. An entry for each
//! route adds the rest. Tests check that all three agree.

mod cluster;
mod document;
mod entry;
mod history;
mod leases;
mod locks;
mod operators;
mod parameters;
mod policies;
mod problems;
mod service;
#[cfg(test)]
mod tests;

use crate::answer::{Answer, Answered};
use crate::request::Request;
use actix_web::http::header::HeaderValue;
use entry::Entry;
use std::sync::LazyLock;

/// Built on first use, because most nodes never serve it.
static DOCUMENT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    serde_json::to_vec(&document::build(crate::routes::TABLE, &entries()))
        .expect("a JSON value can be written")
});

pub(crate) async fn get(request: Request) -> Answered {
    request.query()?;
    Ok(Answer::bytes(DOCUMENT.clone(), HeaderValue::from_static("application/json")))
}

fn entries() -> Vec<Entry> {
    [
        locks::entries(),
        leases::entries(),
        history::entries(),
        operators::entries(),
        policies::entries(),
        policies::binding_entries(),
        cluster::entries(),
        service::entries(),
    ]
    .concat()
}
