//! A three-way merge of two concurrent edits of a binding. A *binding* applies a version of a
//! policy, with settings, to the locks that match a pattern.
//!
//! `base` is the revision that the visitor's form was opened with, `mine` is the visitor's edit,
//! and `theirs` is what somebody else has saved meanwhile. The form then shows the merged binding,
//! so that saving it keeps both edits. The merge works on the JSON form of a binding: objects are
//! merged by field, and lists by item.

use super::rules::{POLICY, Rules};
use leasehold_wire::api::SetBinding;
use serde_json::{Value, json};

/// Merges two edits of `base`. Where both have changed the same single value, `mine` wins.
pub(super) fn bindings(base: &SetBinding, mine: &SetBinding, theirs: &SetBinding) -> SetBinding {
    let merged = serde_json::from_value(value(&json!(base), &json!(mine), &json!(theirs)));
    let mut merged: SetBinding = merged.unwrap_or_else(|_| mine.clone());
    if merged.policy == POLICY {
        // The policy `cel` stores its rules and their messages in parallel lists. Merged
        // separately, a message could end up with the wrong rule, so they are merged again as whole
        // rules.
        let [base, mine, theirs] = [base, mine, theirs].map(|it| Rules::stored(&it.settings).list);
        let rules = Rules { list: list(&base, mine, theirs), ..Rules::stored(&merged.settings) };
        merged.settings = rules.applied_to(merged.settings.clone()).unwrap_or(merged.settings);
    }
    merged
}

/// Merges one JSON value. `null` stands for an absent field.
fn value(base: &Value, mine: &Value, theirs: &Value) -> Value {
    // An emptied list is absent, and a list of one item may be stored as a string.
    let items = |of: &Value| match of {
        Value::String(_) => vec![of.clone()],
        _ => of.as_array().cloned().unwrap_or_default(),
    };
    if mine == base {
        theirs.clone()
    } else if mine.is_object() || theirs.is_object() {
        let keys = [mine, theirs].into_iter().filter_map(Value::as_object).flat_map(|it| it.keys());
        let fields = keys.map(|key| (key, value(&base[key], &mine[key], &theirs[key])));
        fields.filter(|(_, field)| !field.is_null()).collect()
    } else if mine.is_array() || theirs.is_array() {
        let merged = list(&items(base), items(mine), items(theirs));
        let is_absent = merged.is_empty() && (mine.is_null() || theirs.is_null());
        if is_absent { Value::Null } else { merged.into() }
    } else {
        mine.clone()
    }
}

/// Merges a list: it keeps the items that either side has added, and drops those that either has
/// removed. An item that `mine` has added is put right after the item that precedes it in `mine`.
/// Its position matters, because in many settings the first match wins.
fn list<T: PartialEq>(base: &[T], mine: Vec<T>, mut theirs: Vec<T>) -> Vec<T> {
    if theirs == base {
        return mine;
    }
    theirs.retain(|item| mine.contains(item) || !base.contains(item));
    let mut next = 0;
    for item in mine {
        if let Some(at) = theirs.iter().position(|kept| *kept == item) {
            next = at + 1;
        } else if !base.contains(&item) {
            theirs.insert(next, item);
            next += 1;
        }
    }
    theirs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(policy: &str, settings: [Value; 3]) -> Value {
        let [base, mine, theirs] = settings.map(|settings| {
            let binding = json!({"pattern": "**", "policy": policy, "settings": settings});
            serde_json::from_value(binding).expect("a binding")
        });
        json!(bindings(&base, &mine, &theirs).settings)
    }

    #[test]
    fn both_edits_of_the_settings_are_kept() {
        let base = json!({"a": 1, "b": 1, "c": 1, "both": 1, "list": ["x", "y", "z"]});
        let mine = json!({"a": 2, "b": 1, "c": 1, "both": 2, "list": ["mine", "y", "z"]});
        let theirs = json!({"a": 1, "b": 3, "d": 3, "both": 3, "list": ["x", "y", "theirs"]});
        let all = json!({"a": 2, "b": 3, "d": 3, "both": 2, "list": ["mine", "y", "theirs"]});
        assert_eq!(merged("own", [base, mine, theirs]), all);
        let cleared = [json!({"a": 1}), json!({}), json!({"a": 1, "b": 3})];
        assert_eq!(merged("own", cleared), json!({"b": 3}));
    }

    #[test]
    fn a_list_keeps_its_order_and_regains_no_item() {
        for [base, mine, theirs, all] in [
            [json!(["a"]), json!(["a", "m"]), Value::Null, json!(["m"])],
            [json!(["a", "b"]), json!(["a"]), Value::Null, Value::Null],
            [json!(["a"]), Value::Null, json!(["a"]), Value::Null],
            [json!(["a"]), Value::Null, json!(["a", "t"]), json!(["t"])],
            [json!("a"), json!(["a"]), json!("t"), json!(["t"])],
            [json!("a"), json!(["a"]), json!(["t"]), json!(["t"])],
            [json!(["a"]), json!(["a", "m", "n"]), json!(["t", "a"]), json!(["t", "a", "m", "n"])],
            [json!(["a", "b"]), json!(["a", "b", "m"]), json!(["t", "a"]), json!(["t", "a", "m"])],
        ] {
            assert_eq!(value(&base, &mine, &theirs), all, "{base} {mine} {theirs}");
        }
    }

    #[test]
    fn a_message_stays_with_its_rule() {
        let base = json!({"rules": ["a", "b"]});
        let mine = json!({"rules": ["b", "mine"], "messages": ["", "Mine"]});
        let theirs = json!({"rules": ["a", "b", "theirs"], "messages": ["", "", "Theirs"]});
        let all = json!({"rules": ["b", "mine", "theirs"], "messages": ["", "Mine", "Theirs"]});
        assert_eq!(merged(POLICY, [base, mine, theirs]), all);
    }
}
