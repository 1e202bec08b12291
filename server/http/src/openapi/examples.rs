//! Adds example requests and responses for the main operations to the OpenAPI document.
//!
//! The examples are in `examples.json`, and form one sequence of calls. The test
//! `tests/suites/e2e/api_examples.rs` makes those calls on a real node, so the examples cannot go
//! out of date unnoticed.

use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Deserialize)]
struct Example {
    operation: String,
    #[serde(default)]
    parameters: Map<String, Value>,
    request: Option<Value>,
    status: u16,
    response: Value,
}

pub(super) fn add_to(document: &mut Value) {
    let examples: Vec<Example> =
        serde_json::from_str(include_str!("examples.json")).expect("a test reads it");
    let paths = document["paths"].as_object_mut().into_iter().flat_map(Map::values_mut);
    for operation in paths.filter_map(Value::as_object_mut).flat_map(Map::values_mut) {
        // The copy of a route without `/v1` has the suffix `AtRoot`, and gets the same examples.
        let id = operation["operationId"].as_str().unwrap_or_default().replace("AtRoot", "");
        for example in examples.iter().filter(|example| id == example.operation) {
            example.add_to(operation);
        }
    }
}

impl Example {
    fn add_to(&self, operation: &mut Value) {
        set(&mut operation["responses"][self.status.to_string()], &self.response);
        // A request that is refused must not be shown as the way to call the operation.
        if self.status != 200 {
            return;
        }
        if let Some(request) = &self.request {
            set(&mut operation["requestBody"], request);
        }
        for parameter in operation["parameters"].as_array_mut().into_iter().flatten() {
            if let Some(value) = parameter["name"].as_str().and_then(|it| self.parameters.get(it)) {
                parameter["example"] = value.clone();
            }
        }
    }
}

/// Sets the example for every media type of a request body or a response.
fn set(message: &mut Value, example: &Value) {
    for media in message["content"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        media["example"] = example.clone();
    }
}
