//! Converts between the settings of a policy and the fields of a form.
//!
//! A setting is a flag, an integer, a text or a list of texts. Its field holds one line of text,
//! written as for the command line's `--set`. A field that the visitor does not touch must come
//! back as the same value, or saving a form would silently change settings. So a value that plain
//! text cannot carry is shown as JSON.

use crate::pages::prelude::*;
use api::SettingValue::{self, Flag, Int, Text, Texts};
use leasehold_times::duration;
use serde::de::DeserializeOwned;

/// A type that only the forms know: a list of texts that often contain commas. Its field holds one
/// text, or a JSON list.
pub(super) const PHRASES: &str = "phrases";

/// The name of a value's type, as a policy's description of its settings writes it.
pub(super) fn kind(value: &SettingValue) -> &'static str {
    match value {
        Flag(_) => "flag",
        Int(_) => "int",
        Text(_) => "text",
        Texts(_) => "texts",
    }
}

/// Makes the label of a field from the setting's key, because a policy supplies no labels. The
/// suffix `_ms` is dropped, since the hint below the field names the unit.
pub(super) fn label(key: &str) -> String {
    // These two settings get the labels that they have in the editor of CEL rules.
    let key = match key {
        "not_before" => "earliest_time",
        "max_ttl" => "longest_ttl",
        other => other,
    };
    let words = key.strip_suffix("_ms").unwrap_or(key).split(['_', '-']).map(|word| match word {
        "max" => "maximum",
        "min" => "minimum",
        "inflight" => "in-flight",
        "p99" => "P99",
        "raft" => "Raft",
        "ttl" => "TTL",
        "utc" => "UTC",
        other => other,
    });
    let mut label = words.collect::<Vec<_>>().join(" ");
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

/// Writes a value as plain text, or as JSON if the plain text would come back from the form as
/// another value.
pub(super) fn show(value: &SettingValue) -> String {
    let plain = match value {
        Text(text) => text.clone(),
        Texts(texts) => texts.join(", "),
        Flag(_) | Int(_) => return json!(value).to_string(),
    };
    let survives = !plain.is_empty()
        && !plain.contains(|c: char| c.is_control() || c == '\u{feff}')
        && parse("", kind(value), plain.trim()).as_ref() == Ok(value);
    if survives { plain } else { json!(value).to_string() }
}

/// Writes a value for a field of the type `kind`.
pub(super) fn show_as(kind: &str, value: &SettingValue) -> String {
    match value {
        Text(text) if kind == PHRASES => json!([text]).to_string(),
        Texts(texts) if kind == PHRASES => json!(texts).to_string(),
        _ => show(value),
    }
}

/// Writes a list as [`show`] does, but an empty list as an empty field.
pub(super) fn show_list(texts: &[String]) -> String {
    if texts.is_empty() { String::new() } else { show(&Texts(texts.to_vec())) }
}

/// Parses the form's field `name` as a value of the type `kind`. An empty field gives `None`.
pub(super) fn read(cx: &Context<'_>, name: &str, kind: &str) -> Block<Option<SettingValue>> {
    let (key, text) = (name.strip_prefix("set.").unwrap_or(name), cx.value(name));
    let value = (!text.is_empty()).then(|| parse(key, kind, text)).transpose();
    value.map_err(|form| {
        Failure::invalid(name, format!("`{name}` must be {form}, not `{text:.64}`."))
    })
}

/// Sets an enum or a boolean to the option that is chosen in the field `name`. If the field is
/// absent or empty, `value` stays as it is.
pub(super) fn update<T: DeserializeOwned>(
    cx: &Context<'_>,
    name: &str,
    value: &mut T,
) -> Block<()> {
    let Ok(text) = cx.required(name) else { return Ok(()) };
    let chosen = text.parse::<bool>().map_or_else(|_| json!(text), |flag| json!(flag));
    let invalid = |_| Failure::invalid(name, format!("`{name}` cannot be `{text:.64}`."));
    *value = serde_json::from_value(chosen).map_err(invalid)?;
    Ok(())
}

/// Parses the text of a field. The error describes the expected form, and completes the words "must
/// be".
fn parse(key: &str, kind: &str, text: &str) -> Result<SettingValue, &'static str> {
    match kind {
        "flag" => text.parse().map(Flag).or(Err("true or false")),
        "int" if key.ends_with("_ms") => {
            milliseconds(text).map(Int).ok_or("a duration like 500ms, 1.5s or 1m30s")
        }
        "int" => text.parse().map(Int).or(Err("a whole number")),
        "texts" if text.starts_with('[') => {
            serde_json::from_str(text).map(Texts).or(Err(r#"a list like `a, b` or `["a", "b"]`"#))
        }
        PHRASES if text.starts_with('[') => {
            serde_json::from_str(text).map(Texts).or(Err(r#"a list like `["a", "b"]`"#))
        }
        PHRASES => Ok(Texts(vec![text.to_owned()])),
        "texts" => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            Ok(Texts(items.map(str::to_owned).collect()))
        }
        _ => Ok(Text(serde_json::from_str(text).unwrap_or_else(|_| text.to_owned()))),
    }
}

/// Parses a plain number of milliseconds, or a duration as the command line writes it (`1m30s`) or
/// as the pages do (`1 min 30 s`).
fn milliseconds(text: &str) -> Option<i64> {
    // Spaces are removed below, which would turn the mistyped `1 5s` into 15 s.
    if text.split(char::is_alphabetic).any(|number| number.trim().contains(' ')) {
        return None;
    }
    let compact = text.replace(' ', "").replace("min", "m");
    text.parse().ok().or_else(|| duration(&compact).ok()?.as_millis().try_into().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untouched_field_keeps_its_value() {
        let texts = ["", "a", " a", "a,b", "a\r\nb", "\"a\"", "\"", "[a]", "[]", "7"];
        let values =
            texts.into_iter().flat_map(|text| [Text(text.into()), Texts(vec![text.into()])]);
        for value in values.chain([Texts(Vec::new()), Flag(false), Int(i64::MIN)]) {
            let posted = show(&value).trim().replace(['\r', '\n'], "");
            assert!(!posted.is_empty(), "{value:?}");
            assert_eq!(parse("a_ms", kind(&value), &posted), Ok(value));
        }
    }

    #[test]
    fn a_label_is_its_key_in_words() {
        let labels = ["max_ttl_ms", "utc_offset", "time_zone", "é"].map(label);
        assert_eq!(labels, ["Maximum TTL", "UTC offset", "Time zone", "é"]);
    }

    #[test]
    fn only_a_time_has_a_unit() {
        for (text, ms) in [("1.5s", 1_500), ("1m30s", 90_000), ("2 min 1 s", 121_000), ("7", 7)] {
            assert_eq!(parse("a_ms", "int", text), Ok(Int(ms)), "{text}");
        }
        let wrong = ["1m30", "1 5s", "9223372036854775807s"].map(|text| ("a_ms", text));
        for (key, text) in wrong.into_iter().chain([("a", "2s")]) {
            assert!(parse(key, "int", text).is_err(), "{text}");
        }
    }
}
