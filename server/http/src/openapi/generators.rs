//! Works around faults of OpenAPI Generator. Some of our schemas are valid, but the generator makes
//! broken clients from them. This module rewrites those schemas into forms that it handles.

use serde_json::{Value, json};

/// Rewrites the OpenAPI document's `components.schemas` in place.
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
    // The C# and PHP clients cannot read an `anyOf`. With `if` and `else`, they use their type for
    // an arbitrary value.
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
        // With an object or an array as a default, the Go client does not compile.
        if field.get("default").is_some_and(|default| default.is_object() || default.is_array()) {
            field.remove("default");
        }
        // If a field named `pattern` has a regular expression, the Ruby client uses one variable
        // for both the field's value and the expression.
        if name == "pattern" {
            field.remove("pattern");
        }
    }
}
