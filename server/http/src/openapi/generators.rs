//! Rewrites the schemas that are right, but of which OpenAPI Generator makes a broken client.

use serde_json::{Value, json};

/// Takes the document's `components.schemas`.
pub(super) fn adapt_schemas(schemas: &mut Value) {
    // Without this, the C# client sends operations that have no `op`.
    schemas["BatchOperation"]["discriminator"] = json!({
        "propertyName": "op",
        "mapping": {
            "acquire": "#/components/schemas/BatchAcquire",
            "renew": "#/components/schemas/BatchRenew",
            "release": "#/components/schemas/BatchRelease",
        },
    });
    // The clients for C# and PHP cannot read an `anyOf`. For this form they use their type for any value.
    schemas["SettingValue"] = json!({
        "description": "The value of one setting of a policy: a boolean, a whole number, a string or \
                        a list of strings.",
        "if": { "type": "array" },
        "then": { "items": { "type": "string" } },
        "else": {
            "type": ["boolean", "integer", "string"],
            "format": "int64",
            "minimum": i64::MIN,
            "maximum": i64::MAX,
        },
    });
    schemas["Gate"]["properties"]["points"]["items"] =
        json!({ "$ref": "#/components/schemas/GatePoint" });
    schemas["GatePoint"]["type"] = json!(["object", "null"]);

    let all = schemas.as_object_mut().into_iter().flat_map(|all| all.values_mut());
    let fields = all.filter_map(|schema| schema.get_mut("properties")?.as_object_mut()).flatten();
    for (name, field) in fields {
        let Value::Object(field) = field else { continue };
        // The Go client would not compile.
        if field.get("default").is_some_and(|default| default.is_object() || default.is_array()) {
            field.remove("default");
        }
        // The Ruby client has one variable for the field's value and for its regular expression.
        if name == "pattern" {
            field.remove("pattern");
        }
    }
}
