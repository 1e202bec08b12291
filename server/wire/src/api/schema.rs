//! Generates the JSON Schemas for the OpenAPI document from the API's types, in the dialect 2020-12
//! that OpenAPI 3.1 uses. The output of schemars is simplified, so that generators of clients
//! handle it well.
//!
//! A request's schema describes what [`crate::api::parse()`] and the later validation accept. A
//! response's schema requires only the fields that are always there, and allows new ones.
//!
//! Where JSON Schema cannot express a rule, the schema allows more than the service does, and the
//! description gives the exact rule. For example, the limits on names count bytes of UTF-8 whereas
//! `maxLength` counts characters, and the range of a TTL depends on the settings.

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value};

/// The longest name of a resource, in bytes.
pub const RESOURCE_MAX: u32 = 512;
/// The longest id of a client, in bytes.
pub const CLIENT_ID_MAX: u32 = 256;
/// The longest id of a request, in bytes.
pub const REQUEST_ID_MAX: u32 = 128;
/// The longest reason of an operator, in bytes.
pub const REASON_MAX: u32 = 512;
pub(crate) const POLICY_NAME_MAX: usize = 64;
pub(crate) const LEASES_MAX: usize = 1_000;
/// The largest whole number that every JSON parser reads exactly, including those that use doubles.
/// No token is higher.
pub const EXACT_MAX: u64 = (1 << 53) - 1;

/// The longest address of a node, in bytes.
pub const ADDR_MAX: u32 = 261;

/// The pattern for text without ASCII's control characters.
///
/// The service also refuses Unicode's other control characters. The pattern leaves them out,
/// because PHP matches it against bytes, and would take the second byte of `ß` for such a
/// character.
pub const NO_CONTROL: &str = r"^[^\x00-\x1f\x7f]*$";
/// The id of a lease: 32 hexadecimal digits in lower case.
pub const HEX_ID: &str = "^[0-9a-f]{32}$";

/// Collects the schemas that a document refers to under `#/components/schemas/`.
#[derive(Debug)]
pub struct Schemas {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

/// The request types that also appear in responses, so that a client can send them back as the
/// input of a policy test. Both directions use the request's schema, in which more fields are
/// optional.
const ECHOED: [&str; 4] = ["PolicyRequest", "PolicyLoad", "PolicyHolder", "PolicyFacts"];

impl Default for Schemas {
    fn default() -> Self {
        let settings = || {
            SchemaSettings::draft2020_12().with(|settings| {
                settings.definitions_path = "/components/schemas".into();
                settings.meta_schema = None;
            })
        };
        Self {
            requests: settings().for_deserialize().into_generator(),
            answers: settings().for_serialize().into_generator(),
        }
    }
}

impl Schemas {
    /// A reference to the schema of something that clients send.
    pub fn request<T: JsonSchema>(&mut self) -> Value {
        self.requests.subschema_for::<T>().to_value()
    }

    /// A reference to the schema of something that clients get.
    pub fn answer<T: JsonSchema>(&mut self) -> Value {
        self.answers.subschema_for::<T>().to_value()
    }

    /// A reference to the schema of a response that is either an `A` or a `B`.
    ///
    /// The schema is one object with the fields of both, none of them required. Given a union
    /// instead, most generators write a client that does not compile, or cannot read the response.
    pub fn either_answer<A: JsonSchema, B: JsonSchema>(&mut self, description: &str) -> Value {
        let mut properties = Map::new();
        for mut form in [A::json_schema(&mut self.answers), B::json_schema(&mut self.answers)] {
            if let Some(Value::Object(fields)) = form.remove("properties") {
                properties.extend(fields);
            }
        }
        let name = format!("{}Or{}", A::schema_name(), B::schema_name());
        let reference = json_schema!({ "$ref": format!("#/components/schemas/{name}") });
        let both = json_schema!({ "type": "object", "description": description, "properties": properties });
        self.answers.definitions_mut().insert(name, both.to_value());
        reference.to_value()
    }

    /// All schemas that were referred to, by name.
    #[must_use]
    pub fn into_components(mut self) -> Map<String, Value> {
        let mut all = self.requests.take_definitions(true);
        for (name, schema) in self.answers.take_definitions(true) {
            if ECHOED.contains(&name.as_str()) && all.contains_key(&name) {
                continue;
            }
            let twin = all.insert(name.clone(), schema.clone());
            // A type that is used in requests and in responses must have the same schema in both,
            // because they share its name. Optional fields would make the two differ.
            debug_assert!(twin.is_none_or(|twin| twin == schema), "{name} has two meanings");
        }
        for schema in all.values_mut() {
            if let Ok(schema) = <&mut Schema>::try_from(schema) {
                RecursiveTransform(plain).transform(schema);
            }
        }
        all
    }
}

/// Removes the artefacts of Rust's types from a schema.
fn plain(schema: &mut Schema) {
    omit_null(schema);
    join_words(schema);
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = without_links(text);
    }
    // The unsigned formats are not standard. Without a format, generators choose a signed integer
    // of 32 bits, which silently wraps a token.
    match schema.get("format").and_then(Value::as_str) {
        Some("uint8" | "uint16") => schema.remove("format"),
        Some("uint" | "uint32" | "uint64") => schema.insert("format".to_owned(), "int64".into()),
        _ => None,
    };
}

/// Removes `null` from the types of an object's optional fields.
///
/// A response leaves such a field out, and never has `null` there. A request may have `null`, but
/// saying so would make generators wrap each such field in a type of its own.
fn omit_null(schema: &mut Schema) {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    for (name, property) in properties {
        if !required.contains(&Value::from(name.as_str())) {
            without_null(property);
        }
    }
}

fn without_null(property: &mut Value) {
    let Value::Object(property) = property else { return };
    property.remove("default");
    if let Some(Value::Array(types)) = property.get_mut("type") {
        types.retain(|one| one != "null");
        if let [only] = &types[..] {
            let only = only.clone();
            property.insert("type".to_owned(), only);
        }
    }
    if let Some(Value::Array(branches)) = property.get("anyOf")
        && let [Value::Object(one), Value::Object(null)] = &branches[..]
        && null.get("type").is_some_and(|kind| kind == "null")
    {
        let one = one.clone();
        property.remove("anyOf");
        property.extend(one);
    }
}

/// Turns a `oneOf` of constants into an `enum`, and lists their meanings in the description.
fn join_words(schema: &mut Schema) {
    let Some(Value::Array(branches)) = schema.get("oneOf") else { return };
    let words: Option<Vec<(&str, Option<&str>)>> = branches
        .iter()
        .map(|branch| {
            let word = branch.get("const")?.as_str()?;
            Some((word, branch.get("description").and_then(Value::as_str)))
        })
        .collect();
    let Some(words) = words else { return };
    let mut text = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    text.push('\n');
    for (word, meaning) in &words {
        text.push_str(&format!("\n- `{word}`: {}", meaning.unwrap_or_default()));
    }
    let words: Vec<Value> = words.iter().map(|(word, _)| (*word).into()).collect();
    schema.remove("oneOf");
    schema.insert("type".to_owned(), "string".into());
    schema.insert("enum".to_owned(), words.into());
    schema.insert("description".to_owned(), text.into());
}

/// Strips rustdoc links.
fn without_links(text: &str) -> String {
    text.replace("[`", "`").replace("`]", "`").replace("(parse())", "")
}

/// The schema of a name that the service stores: at least one byte, and no control characters.
#[must_use]
pub fn name(bytes_max: u32) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": bytes_max,
        "pattern": NO_CONTROL,
    })
}

/// The schema of a resource's name.
pub fn resource(_: &mut SchemaGenerator) -> Schema {
    name(RESOURCE_MAX)
}

/// The schema of a client's id.
pub fn client_id(_: &mut SchemaGenerator) -> Schema {
    name(CLIENT_ID_MAX)
}

/// The schema of the id that makes a request safe to retry.
pub fn request_id(_: &mut SchemaGenerator) -> Schema {
    name(REQUEST_ID_MAX)
}

/// The schema of the period of a job's run.
pub fn period(_: &mut SchemaGenerator) -> Schema {
    name(64)
}

/// The schema of the reason that an operator gives for the audit log.
pub fn reason(_: &mut SchemaGenerator) -> Schema {
    name(REASON_MAX)
}

/// The schema of a lease's id.
pub fn hex_id(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "pattern": HEX_ID })
}

/// The schema of a fencing token.
pub fn token(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "integer", "format": "int64", "minimum": 1, "maximum": EXACT_MAX })
}

/// The schema of the name of a policy or a binding.
pub fn policy_name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": POLICY_NAME_MAX,
        "pattern": "^[a-z0-9][a-z0-9_.-]*$",
    })
}

/// Versions of policies, revisions of bindings, ids of nodes, and durations whose bounds are
/// settings have the range of a token.
pub use {token as duration_ms, token as node_id, token as serial};

/// The schema of a node's peer address: `HOST:PORT`, with a port from 1 to 65535.
pub fn peer_addr(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": ADDR_MAX,
        "pattern": concat!(
            r"^[^\x00-\x20\x7f/@]+:",
            "(6553[0-5]|655[0-2][0-9]|65[0-4][0-9]{2}|6[0-4][0-9]{3}|[1-5][0-9]{4}|[1-9][0-9]{0,3})$"
        ),
    })
}

pub(crate) fn lease_ids(generator: &mut SchemaGenerator) -> Schema {
    let item = hex_id(generator);
    json_schema!({
        "type": "array",
        "items": item,
        "maxItems": LEASES_MAX,
    })
}

/// Requires exactly one of `ttl_ms` and `lease_id`.
pub(crate) fn basis(schema: &mut Schema) {
    schema.insert("if".to_owned(), serde_json::json!({ "required": ["lease_id"] }));
    schema.insert("then".to_owned(), serde_json::json!({ "not": { "required": ["ttl_ms"] } }));
    schema.insert("else".to_owned(), serde_json::json!({ "required": ["ttl_ms"] }));
}

/// Requires the shared mode beside `permits`.
pub(crate) fn permits_are_shared(schema: &mut Schema) {
    let shared = serde_json::json!({ "required": ["mode"], "properties": { "mode": { "const": "shared" } } });
    schema.insert("dependentSchemas".to_owned(), serde_json::json!({ "permits": shared }));
}

/// The schema of a batch operation: the verb's schema, plus `op`.
pub(crate) fn operation<T: JsonSchema>(generator: &mut SchemaGenerator, verb: &str) -> Schema {
    let mut schema = T::json_schema(generator);
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        let description = "The kind of operation.";
        let op = serde_json::json!({ "const": verb, "type": "string", "description": description });
        properties.insert("op".to_owned(), op);
    }
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.insert(0, "op".into());
    }
    schema
}
