//! The server, the dashboard and the commands use only the current types of the API.

use std::path::Path;

use crate::files::{all, text};

/// The crate that has the old forms, the Rust client, and the tests of its released calls.
const RELEASED: &[&str] = &["server/wire", "server/client", "tests"];

/// The crates that call the Rust client.
const CALLERS: &[&str] = &["server/cli", "server/local", "server/src", "plugins/fences/proxy"];

/// These turn the error of a released call into the current one, and do nothing else with it.
const CONVERTERS: &[&str] = &["server/cli/src/failure.rs", "server/local/src/backup/download.rs"];

/// The methods that take or return an old form, unless `.api()` comes before them.
const CALLS: &str = "backtest backtest_with_coverage batch binding binding_with_coverage bindings \
    cluster create_credential create_domain domain domains grant grant_with_slot grants into_grant \
    lease_status leases lock locks request_credential roll_back_binding set_binding \
    set_binding_rule set_domain set_domain_settings test_policy why why_request";

/// The ways in which a source text reaches the old forms.
fn old_forms(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    for rest in source.split("leasehold_wire").skip(1) {
        if !rest.starts_with("::api") {
            found.push("leasehold_wire without `::api`".to_owned());
        }
    }
    for rest in source.split("leasehold_client::").skip(1) {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let named = match rest.strip_prefix('{') {
            Some(list) => list.split(';').next(),
            None => rest.split(|c| !is_word(c)).next(),
        };
        let words = named.unwrap_or_default().split(|c| !is_word(c) && c != ':');
        for word in words.filter_map(|path| path.split(':').next()) {
            if word == "wire" || word == "Error" {
                found.push(format!("leasehold_client::{word}"));
            }
        }
    }
    found
}

/// The calls of a source text that take or return an old form.
fn old_calls(source: &str) -> Vec<String> {
    let source: String = source.split_whitespace().collect();
    // These are a mutex, and the proxy's directory.
    let source = source.replace(".lock()", "").replace("home.cluster()", "");
    let is_called = |name: &&str| {
        let all = source.matches(&format!(".{name}(")).count();
        all > source.matches(&format!(".api().{name}(")).count()
    };
    CALLS.split(' ').filter(is_called).map(|name| format!(".{name}() without .api()")).collect()
}

#[test]
fn only_the_released_calls_of_the_client_use_the_old_forms() {
    let mut found = Vec::new();
    for path in all() {
        let is_rust = path.extension().is_some_and(|ext| ext == "rs");
        if !is_rust || RELEASED.iter().any(|folder| path.starts_with(folder)) {
            continue;
        }
        let converts = CONVERTERS.iter().any(|file| path == Path::new(file));
        let source = text(&path);
        let mut ways = old_forms(&source);
        if CALLERS.iter().any(|folder| path.starts_with(folder)) {
            ways.extend(old_calls(&source));
        }
        for way in ways {
            if !(converts && way == "leasehold_client::Error") {
                found.push(format!("{}: {way}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "use the types of `api`:\n{}", found.join("\n"));
}

#[test]
fn the_current_types_do_not_rest_on_the_old_forms() {
    for path in all().into_iter().filter(|path| path.starts_with("server/wire/src/api")) {
        for rest in text(&path).split("crate::").skip(1) {
            assert!(rest.starts_with("api"), "{} names crate::{rest:.20}", path.display());
        }
    }
}

#[test]
fn each_way_to_an_old_form_is_found() {
    for source in [
        "use leasehold_wire::Lock;",
        "use leasehold_wire as wire;",
        "use leasehold_client::wire::Lock;",
        "use leasehold_client::{Client, wire::Lock};",
        "use leasehold_client::{\n    Client,\n    Error,\n};",
    ] {
        assert_eq!(old_forms(source).len(), 1, "{source}");
    }
    let current = "use leasehold_wire::api::Lock; use leasehold_client::{Client, api::Error};";
    assert_eq!(old_forms(current), [""; 0]);
    assert_eq!(old_calls("client\n    .lock(name)"), [".lock() without .api()"]);
    assert_eq!(old_calls("client\n    .api()\n    .lock(name); mutex.lock()"), [""; 0]);
}
