//! Reads the service's OpenAPI document for the pages of the API reference: its operations, the
//! fields of its schemas, and an example `curl` command for each operation.
//!
//! The document stays untyped JSON. Indexing a `Value` gives `null` for a missing key, and `text`,
//! `items` and `entries` treat that as empty, so optional parts of the document need no special
//! cases.

use leasehold_wire::api::order::{InOrder, rank};
use serde_json::{Map, Value, json};

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub(super) struct Document(pub(super) Value);

pub(super) struct Operation<'a> {
    pub(super) id: &'a str,
    pub(super) method: String,
    pub(super) path: &'a str,
    pub(super) summary: &'a str,
    /// The operation's whole object in the document.
    pub(super) spec: &'a Value,
}

/// A parameter, a header or a member of an object.
pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    pub(super) required: bool,
    /// The type in words, such as "integer" or "list of ". If the type is or contains a named
    /// schema, the page appends `schema` as a link, which gives "list of Holder".
    pub(super) kind: String,
    pub(super) schema: Option<&'a str>,
    pub(super) description: &'a str,
}

/// The media type and the schema of a request body or a response.
pub(super) fn content(message: &Value) -> Option<(&str, &Value)> {
    entries(&message["content"]).next().map(|(media, body)| (media.as_str(), &body["schema"]))
}

/// The example of a request body or a response.
pub(super) fn example_of(message: &Value) -> Option<InOrder<'_>> {
    entries(&message["content"]).find_map(|(_, body)| body.get("example")).map(InOrder::new)
}

/// The name of the schema that a `$ref` points to.
fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

impl Document {
    pub(super) fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        entries(&self.0["paths"]).flat_map(|(path, methods)| {
            entries(methods).map(move |(method, spec)| Operation {
                id: text(&spec["operationId"]),
                method: method.to_uppercase(),
                path,
                summary: text(&spec["summary"]),
                spec,
            })
        })
    }

    pub(super) fn schemas(&self) -> &Value {
        &self.0["components"]["schemas"]
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        reference(schema).map_or(schema, |name| &self.schemas()[name])
    }

    /// The members of an object, important and required ones first, or the alternatives of a union.
    pub(super) fn fields<'a>(&'a self, schema: &'a Value) -> Vec<Field<'a>> {
        let schema = self.resolve(schema);
        let members = entries(&schema["properties"]).map(|(name, member)| Field {
            required: items(&schema["required"]).any(|required| required == name),
            ..self.field(name, member)
        });
        let union = items(&schema["oneOf"]).chain(items(&schema["anyOf"]));
        let mut fields: Vec<_> = members.chain(union.map(|it| self.field("one of", it))).collect();
        fields.sort_by_key(|field| (rank(field.name), !field.required));
        fields
    }

    /// Describes one field. `spec` is its schema, or a parameter or header that has a schema.
    pub(super) fn field<'a>(&'a self, name: &'a str, spec: &'a Value) -> Field<'a> {
        let (kind, schema) = self.kind(spec.get("schema").unwrap_or(spec));
        let description = text(&spec["description"]);
        Field { name, required: spec["required"] == true, kind, schema, description }
    }

    /// The `kind` and the `schema` of a `Field` with this schema.
    fn kind<'a>(&'a self, schema: &'a Value) -> (String, Option<&'a str>) {
        for (key, words) in [("items", "list of "), ("additionalProperties", "map of ")] {
            if schema[key].is_object() {
                let (kind, name) = self.kind(&schema[key]);
                return (format!("{words}{kind}"), name);
            }
        }
        let values = items(&schema["enum"]).chain(schema.get("const"));
        let mut words: Vec<_> = values.map(Value::to_string).collect();
        if words.is_empty() {
            let types = items(&schema["type"]).map(text).chain(schema["type"].as_str());
            words.extend(types.map(str::to_owned));
        }
        (words.join(" or "), reference(schema))
    }

    /// A `curl` command with the required input. `origin` must be safe inside single quotes.
    pub(super) fn command(
        &self,
        operation: &Operation<'_>,
        origin: &str,
        is_signed_in: bool,
    ) -> String {
        let mut url = format!("{origin}{}", operation.path);
        let needed = |it: &&Value| {
            it["in"] != "header" && (it["required"] == true || it.get("example").is_some())
        };
        for parameter in items(&operation.spec["parameters"]).filter(needed) {
            let name = text(&parameter["name"]);
            let value = parameter.get("example").cloned();
            let value = value.unwrap_or_else(|| self.example(name, &parameter["schema"]));
            let value = value.to_string().replace('"', "");
            url = match text(&parameter["in"]) {
                "query" => {
                    format!("{url}{}{name}={value}", if url.contains('?') { '&' } else { '?' })
                }
                _ => url.replace(&format!("{{{name}}}"), &value),
            };
        }
        let flags = match (&*operation.method, content(&operation.spec["responses"]["200"])) {
            (_, Some(("text/event-stream", _))) => "-N ".to_owned(),
            (_, Some(("application/octet-stream", _))) => {
                let is_backup = operation.path.ends_with("backup");
                format!("-f -o {} ", if is_backup { "leasehold.backup" } else { "downloaded.wasm" })
            }
            ("GET", _) => String::new(),
            (method, _) => format!("-X {method} "),
        };
        let mut lines = vec![format!("curl {flags}'{url}'")];
        if is_signed_in {
            lines.push(r#"-H "Authorization: Bearer $LEASEHOLD_CREDENTIAL""#.to_owned());
        }
        // A conditional change needs one of these two headers. The document cannot mark either as
        // required, but the command would fail without one.
        let takes = |name: &str| items(&operation.spec["parameters"]).any(|it| it["name"] == name);
        let conditions = [("If-None-Match", "*"), ("If-Match", "\"1\"")];
        let condition = conditions.into_iter().find(|(name, _)| takes(name));
        lines.extend(condition.map(|(name, value)| format!("-H '{name}: {value}'")));
        if let Some((media, schema)) = content(&operation.spec["requestBody"]) {
            lines.push(format!("-H 'Content-Type: {media}'"));
            lines.push(match media {
                "application/json" => {
                    let least = self.example("", schema);
                    let body =
                        example_of(&operation.spec["requestBody"]).unwrap_or(InOrder::new(&least));
                    format!("-d '{}'", serde_json::to_string(&body).unwrap_or_default())
                }
                _ => "--data-binary @policy.wasm".to_owned(),
            });
        }
        lines.join(" \\\n  ")
    }

    /// Makes up a valid value for the field `name`, with only the required members of an object.
    /// Its names and ids are ones that a real service is unlikely to have, so that running a copied
    /// example does not hit a real lock or node.
    fn example(&self, name: &str, schema: &Value) -> Value {
        let schema = self.resolve(schema);
        if let Some(first) = items(&schema["oneOf"]).next() {
            return self.example(name, first);
        }
        if let Some(only) = items(&schema["enum"]).chain(schema.get("const")).next() {
            return only.clone();
        }
        match (name, text(&schema["type"])) {
            (_, "object") => {
                let required = items(&schema["required"]).chain(items(&schema["else"]["required"]));
                let member =
                    |name: &str| (name.into(), self.example(name, &schema["properties"][name]));
                required.map(text).map(member).collect::<Map<_, _>>().into()
            }
            (_, "array") => json!([self.example(name, &schema["items"])]),
            ("ttl_ms", _) => json!(30_000),
            ("id", "integer") => json!(99),
            (_, "integer") => json!(1),
            (_, "boolean") => json!(true),
            ("id" | "lease_ids", _) => json!("0123456789abcdef0123456789abcdef"),
            ("resource", _) => json!("example/report"),
            ("pattern", _) => json!("example/*"),
            ("client_id", _) => json!("example-worker"),
            ("peer_addr", _) => json!("127.0.0.1:7199"),
            _ => json!("example"),
        }
    }
}
