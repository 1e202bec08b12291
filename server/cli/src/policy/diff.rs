//! The diff that `policy apply` shows for a binding or a domain.

use crate::escape::escape;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The keys and values that the file has for a binding or a domain.
pub(super) type Fields = BTreeMap<String, Value>;

#[derive(Serialize)]
pub(super) struct Difference {
    field: String,
    from: Option<Value>,
    to: Option<Value>,
}

/// The fields that differ, by name.
pub(super) fn between(from: &Fields, to: &Fields) -> Vec<Difference> {
    let names: BTreeSet<_> = from.keys().chain(to.keys()).collect();
    let pairs = names.into_iter().map(|field| Difference {
        field: field.clone(),
        from: from.get(field).cloned(),
        to: to.get(field).cloned(),
    });
    pairs.filter(|one| one.from != one.to).collect()
}

/// Renders the differences below a title, with a line for each old and each new value.
pub(super) fn shown(title: &str, differences: &[Difference]) -> String {
    let lines = differences.iter().flat_map(|Difference { field, from, to }| {
        let line = move |sign: char, value: &Value| {
            format!("  {sign} {}", escape(&format!("{field} = {value}")))
        };
        from.iter().map(move |it| line('-', it)).chain(to.iter().map(move |it| line('+', it)))
    });
    [escape(title)].into_iter().chain(lines).map(|line| line + "\n").collect()
}
