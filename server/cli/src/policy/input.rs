//! Reads what a `policy` command is given: files, and settings in the types that the policy names.

use crate::args::value;
use crate::duration::duration;
use crate::failure::Failure;
use crate::output::escape;
use clap::ArgMatches;
use leasehold_wire::{PolicyAbout, SettingValue, Settings};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// More than any tier takes, so that the sandbox is the one to name its limit.
const FILE_MAX: u64 = 64 << 20;

/// The policy that the argument `file` names: a file, or else a ready policy.
pub fn wasm(given: &ArgMatches) -> Result<Vec<u8>, Failure> {
    let path = value::<PathBuf>(given, "file");
    let ready = path.to_str().and_then(leasehold_ready_policies::wasm).filter(|_| !path.is_file());
    ready.map_or_else(|| bytes(&path), |ready| Ok(ready.to_vec()))
}

/// A file, or for `-` standard input, as text without a byte order mark.
pub fn text(path: &Path) -> Result<String, Failure> {
    let text = String::from_utf8(bytes(path)?).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| {
        wrong(path, "the file is UTF-16 or in another encoding: save it as UTF-8")
    })?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Puts the path before what is wrong with a file.
pub fn wrong(path: &Path, why: impl Display) -> Failure {
    Failure::Usage(escape(&format!("{}: {why}", path.display())))
}

fn bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let mut read = |from: &mut dyn Read| from.take(FILE_MAX + 1).read_to_end(&mut bytes);
    let read = if path == "-" {
        read(&mut io::stdin())
    } else {
        File::open(path).and_then(|mut file| read(&mut file))
    };
    match read {
        Ok(read) if read as u64 > FILE_MAX => {
            Err(wrong(path, "too large: it has more than 64 MiB"))
        }
        Ok(_) => Ok(bytes),
        Err(error) => Err(wrong(path, error)),
    }
}

/// Gives a setting of a file the type that the policy names, so that `"30s"` works as in `--set`.
pub fn typed(about: &PolicyAbout, key: &str, value: SettingValue) -> Result<SettingValue, String> {
    match (kind(about, key), value) {
        (Ok("int" | "flag"), SettingValue::Text(text)) => {
            Ok(setting(about, &format!("{key}={text}"))?.1)
        }
        // The policy names what else is wrong.
        (_, value) => Ok(value),
    }
}

/// Applies `--unset` and then `--set` to `settings`.
pub fn settings(
    given: &ArgMatches,
    about: &PolicyAbout,
    mut settings: Settings,
) -> Result<Settings, Failure> {
    let all = |flag| given.try_get_many::<String>(flag).ok().flatten().unwrap_or_default();
    let wrong = |flag, typed, why| Failure::Usage(escape(&format!("--{flag} {typed}: {why}")));
    for key in all("unset") {
        if settings.remove(key).is_none() {
            kind(about, key).map_err(|why| wrong("unset", key, why))?;
        }
    }
    let mut new = Settings::new();
    for pair in all("set") {
        let (key, value) = setting(about, pair).map_err(|why| wrong("set", pair, why))?;
        if new.insert(key.to_owned(), value).is_some() {
            return Err(wrong("set", pair, format!("`{key}` is set twice; a list is {key}=a,b")));
        }
    }
    settings.extend(new);
    Ok(settings)
}

fn kind<'a>(about: &'a PolicyAbout, key: &str) -> Result<&'a str, String> {
    let found = about.settings.iter().find(|help| help.key == key);
    found.map(|help| help.kind.as_str()).ok_or_else(|| {
        let keys: Vec<&str> = about.settings.iter().map(|help| help.key.as_str()).collect();
        let keys = if keys.is_empty() { "none".to_owned() } else { keys.join(", ") };
        format!("the policy has no setting `{key}`; it has {keys}")
    })
}

fn setting<'a>(about: &PolicyAbout, pair: &'a str) -> Result<(&'a str, SettingValue), String> {
    let (key, text) =
        pair.trim_start_matches('\u{feff}').split_once('=').ok_or("write KEY=VALUE")?;
    let text = text.trim_start_matches('\u{feff}');
    let value = match kind(about, key)? {
        "flag" => SettingValue::Flag(text.parse().map_err(|_| "write true or false")?),
        "int" if key.ends_with("_ms") => {
            let span = || duration(text).ok()?.as_millis().try_into().ok();
            let ms = text.parse().ok().or_else(span);
            SettingValue::Int(ms.ok_or("write whole milliseconds, or a time like 30s")?)
        }
        "int" => SettingValue::Int(text.parse().map_err(|_| "write a whole number")?),
        "texts" if text.starts_with('[') => SettingValue::Texts(
            serde_json::from_str(text).map_err(|_| r#"write a,b or '["a","b"]'"#)?,
        ),
        "texts" => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            SettingValue::Texts(items.map(str::to_owned).collect())
        }
        _ => SettingValue::Text(text.to_owned()),
    };
    Ok((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn read(pair: &str) -> Result<Value, String> {
        let kinds =
            [("on", "flag"), ("n", "int"), ("max_ms", "int"), ("s", "text"), ("l", "texts")];
        let settings = kinds
            .map(|(key, kind)| json!({"key": key, "kind": kind, "required": false, "help": ""}));
        let about = json!({"name": "p", "version": "1", "summary": "", "settings": settings});
        let about = serde_json::from_value(about).expect("a description");
        setting(&about, pair).map(|(_, value)| json!(value))
    }

    #[test]
    fn a_value_gets_the_type_that_the_policy_names() {
        for (pair, value) in [
            ("on=true", json!(true)),
            ("n=-7", json!(-7)),
            ("max_ms=1m30s", json!(90_000)),
            ("max_ms=500", json!(500)),
            ("s=007", json!("007")),
            ("s=a=b,c", json!("a=b,c")),
            ("l=a, b", json!(["a", "b"])),
            ("l=\u{feff}a", json!(["a"])),
            ("l=", json!([])),
            (r#"l=["a,b"]"#, json!(["a,b"])),
        ] {
            assert_eq!(read(pair), Ok(value), "{pair}");
        }
    }

    #[test]
    fn a_wrong_value_is_told_what_to_type() {
        for (pair, advice) in [
            ("on", "KEY=VALUE"),
            ("on=yes", "true or false"),
            ("n=30s", "whole number"),
            ("max_ms=soon", "like 30s"),
            ("l=[a,b]", "a,b or"),
            ("max=1", "it has on, n, max_ms, s, l"),
        ] {
            assert!(read(pair).is_err_and(|why| why.contains(advice)), "{pair}");
        }
    }
}
