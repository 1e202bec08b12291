//! The examples of the OpenAPI document are what a new node answers.

use std::collections::BTreeMap;

use leasehold_harness::process::text;
use leasehold_harness::{Value, json};

const STORY: &str = include_str!("../../../server/http/src/openapi/examples.json");

/// The fields whose values differ from run to run.
fn varies(field: &str) -> bool {
    let is_time = field.ends_with("_at") || (field.ends_with("_ms") && field != "ttl_ms");
    is_time
        || [
            "explanation",
            "lease_id",
            "request_id",
            "revision",
            "trace_id",
            "version",
            "history_max_bytes",
        ]
        .contains(&field)
}

/// Keeps only the type of what varies.
fn steady(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(steady).collect(),
        Value::Object(fields) => {
            let field = |(name, it): (&String, &Value)| {
                (name.clone(), if varies(name) { json!(it.is_string()) } else { steady(it) })
            };
            Value::Object(fields.iter().map(field).collect())
        }
        plain => plain.clone(),
    }
}

#[test]
fn each_example_is_true() {
    // The examples have small tokens.
    let server = crate::configured().flag("--token-jump", "off").start();
    let mut client = server.client();
    let served = client.get("/v1/openapi.json");
    let document = served.ok();
    let mut operations = BTreeMap::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, spec) in methods.as_object().expect("methods") {
            let id = spec["operationId"].as_str().expect("an id");
            operations.insert(id, (method.to_uppercase(), path, spec));
        }
    }

    // The id of the story's lease, and that of the real one.
    let mut lease = None::<[String; 2]>;
    for step in serde_json::from_str::<Vec<Value>>(STORY).expect("a list") {
        let (method, path, spec) = &operations[step["operation"].as_str().expect("an id")];
        let content = &spec["responses"][step["status"].to_string()]["content"];
        let shown = content.as_object().and_then(|it| it.values().next()).expect("a response");
        assert_eq!(shown["example"], step["response"], "{path}");

        let mut target = (*path).clone();
        let mut headers = vec![("Content-Type", "application/json")];
        for (name, value) in step["parameters"].as_object().into_iter().flatten() {
            let value = value.as_str().expect("a text");
            let segment = format!("{{{name}}}");
            if name.starts_with("If-") {
                headers.push((name, value));
            } else if target.contains(&segment) {
                target = target.replace(&segment, value);
            } else {
                target +=
                    &format!("{}{name}={value}", if target.contains('?') { '&' } else { '?' });
            }
        }
        let mut body = step.get("request").map(Value::to_string).unwrap_or_default();
        if let Some([told, real]) = &lease {
            target = target.replace(told, real);
            body = body.replace(told, real);
        }
        let answer = client.call(method, &target, &headers, body.as_bytes());
        let got: Value = serde_json::from_slice(&answer.body).expect("JSON");
        assert_eq!(
            (json!(answer.status), steady(&got)),
            (step["status"].clone(), steady(&step["response"]))
        );
        if step["operation"] == "openLease" {
            lease = Some(
                [&step["response"], &got]
                    .map(|it| it["lease_id"].as_str().expect("an id").to_owned()),
            );
        }
    }

    let first = r#""example":{"resource":"example/report","client_id":"example-worker","ttl_ms""#;
    assert!(text(&served.body).contains(first));
    let page = text(&client.get("/ui/api?operation=acquireLock").body);
    let place = |words: &str| page.find(words).expect(words);
    assert!(place("Example response") < place("Example of a 409"));
    assert!(place(">ttl_ms<") < place(">claim_ms<"));
}

#[test]
fn a_404_names_the_reference_and_the_nearest_route() {
    let server = crate::server();
    for (path, nearest) in [
        ("/", None),
        ("/v1", None),
        ("/docs", None),
        ("/openapi.json", Some("GET /v1/openapi.json")),
        ("/v1/acquire", Some("POST /v1/acquire-lock")),
        ("/api/v1/Release_lock", Some("POST /v1/release-lock")),
        ("/v2/locks", Some("GET /v1/locks")),
        ("/v1/lock/foo", Some("GET /v1/lock")),
        ("/v1/lock/acquire", Some("POST /v1/acquire-lock")),
        ("/v1/force-release", Some("POST /v1/lock/force-release")),
        ("/v1/grant", Some("GET /v1/grants")),
    ] {
        let problem = server.client().get(path).problem(404, "not_found");
        let detail = problem["detail"].as_str().expect("a text");
        assert!(detail.contains("/ui/api"), "{detail}");
        assert_eq!(detail.split('`').nth(1), nearest, "{path}");
    }
}
