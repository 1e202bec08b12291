//! The API reference, which is rendered from the service's own OpenAPI document. Without a query
//! the page is the index. With `operation=ID` or `type=NAME` it describes one operation or one
//! schema.

mod document;

use super::prelude::*;
use document::{Document, Field, Operation, content, entries, example_of, items, text};

#[derive(Template)]
#[template(path = "api.html")]
struct Index<'a> {
    cx: &'a Context<'a>,
    description: &'a str,
    /// The name, the description and the operations of each tag of the document.
    groups: Vec<(&'a str, &'a str, Vec<Operation<'a>>)>,
    types: Vec<&'a String>,
    /// The `curl` command that acquires a lock.
    example: Option<String>,
}

#[derive(Template)]
#[template(path = "api_entry.html")]
struct Entry<'a> {
    cx: &'a Context<'a>,
    title: &'a str,
    description: &'a str,
    /// The operation with its example command, or `None` on the page of a type.
    operation: Option<(Operation<'a>, String)>,
    /// The example responses, each with its HTTP status.
    answers: Vec<(&'a String, String)>,
    /// The heading, the media type and the fields of each table.
    tables: Vec<(&'a str, &'a str, Vec<Field<'a>>)>,
    /// Each HTTP status of an error, with the meanings of its error codes.
    errors: Vec<(&'a String, &'a str)>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let document = Document(cx.get("/v1/openapi.json").send().await?);
    let find = |id: &str| document.operations().find(|operation| operation.id == id);
    let unknown = |what, name| Failure::not_found(format!("The API has no {what} `{name}`."));
    match (cx.value("operation"), cx.value("type")) {
        ("", "") => {
            let groups = items(&document.0["tags"]).map(|tag| {
                let tagged = document.operations().filter(|it| it.spec["tags"][0] == tag["name"]);
                let mut operations: Vec<_> = tagged.collect();
                // Aliases without a version come last.
                operations.sort_by_key(|operation| !operation.path.starts_with("/v1/"));
                (text(&tag["name"]), text(&tag["description"]), operations)
            });
            cx.page(Index {
                cx,
                description: text(&document.0["info"]["description"]),
                groups: groups.collect(),
                types: entries(document.schemas()).map(|(name, _)| name).collect(),
                example: find("acquireLock")
                    .map(|it| document.command(&it, &cx.origin(), cx.is_signed_in())),
            })
        }
        ("", title) => {
            let schema = document.schemas().get(title).ok_or_else(|| unknown("type", title))?;
            let mut fields = document.fields(schema);
            if fields.is_empty() {
                fields.push(Field { description: "", ..document.field(title, schema) });
            }
            let (description, tables) = (text(&schema["description"]), vec![("Shape", "", fields)]);
            cx.page(Entry {
                cx,
                title,
                description,
                operation: None,
                answers: Vec::new(),
                tables,
                errors: Vec::new(),
            })
        }
        (id, _) => {
            cx.page(describe(cx, &document, find(id).ok_or_else(|| unknown("operation", id))?))
        }
    }
}

fn describe<'a>(
    cx: &'a Context<'a>,
    document: &'a Document,
    operation: Operation<'a>,
) -> Entry<'a> {
    let spec = operation.spec;
    let parameters = |heading, place: &str| {
        let here = items(&spec["parameters"]).filter(|parameter| parameter["in"] == place);
        (heading, "", here.map(|it| document.field(text(&it["name"]), it)).collect())
    };
    let body = |heading, message| match content(message) {
        Some((media, schema)) => (heading, media, document.fields(schema)),
        None => (heading, "", Vec::new()),
    };
    let success = &spec["responses"]["200"];
    let headers = entries(&success["headers"]).map(|(name, header)| document.field(name, header));
    let mut tables = vec![
        parameters("Path", "path"),
        parameters("Query", "query"),
        body("Request body", &spec["requestBody"]),
        parameters("Request headers", "header"),
        body("Response", success),
        ("Response headers", "", headers.collect()),
    ];
    tables.retain(|(_, media, fields)| !media.is_empty() || !fields.is_empty());
    let errors = entries(&spec["responses"]).filter(|(status, _)| *status != "200");
    let example = document.command(&operation, &cx.origin(), cx.is_signed_in());
    let answers = entries(&spec["responses"]).filter_map(|(status, response)| {
        Some((status, serde_json::to_string_pretty(&example_of(response)?).ok()?))
    });
    Entry {
        cx,
        answers: answers.collect(),
        title: operation.summary,
        description: text(&spec["description"]),
        operation: Some((operation, example)),
        tables,
        errors: errors.map(|(status, error)| (status, text(&error["description"]))).collect(),
    }
}
