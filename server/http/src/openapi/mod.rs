//! `GET /v1/openapi.json`: the API as an OpenAPI 3.1 document, made from the routes and the
//! schemas of the wire types.

mod document;
mod examples;
mod generators;
mod problems;
#[cfg(test)]
mod tests;

use crate::answer::{Answer, Answered, JSON};
use crate::app::App;
use crate::request::Request;
use leasehold_wire::api::order::InOrder;
use std::sync::OnceLock;

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    /// Built on first use, because most nodes never serve it.
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    request.query()?;
    let build = || {
        let document = document::build(app.routes.iter().map(|row| &row.route));
        serde_json::to_string(&InOrder::new(&document)).expect("its keys are texts")
    };
    Ok(Answer::bytes(DOCUMENT.get_or_init(build).clone().into(), JSON))
}
