//! The commands read a setting's value as the table that they share with the libraries says.

use std::process::Output;

use leasehold_client::wire::Code;
use leasehold_client_fake::{Fake, Received, Reply};
use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Value, leasehold_bin};
use tokio::runtime::Runtime;

fn rows(path: &str) -> Vec<Value> {
    let json = include_str!("../../../plugins/clients/conformance/settings.json");
    let table: Value = serde_json::from_str(json).expect("JSON");
    table.pointer(path).and_then(Value::as_array).expect("a list").clone()
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Runs `release` against a fake service, whose address replaces `a:1` in the server's variable.
fn release(server: &str, variables: &[(&str, &str)], flags: &[&str]) -> (Output, Vec<Received>) {
    let runtime = Runtime::new().expect("a runtime");
    let fake = Fake::start(|_| Reply::code(403, Code::Forbidden));
    let fake = runtime.block_on(fake).expect("a port");
    let server = server.replace("a:1", fake.url().trim_start_matches("http://"));
    let mut command = clean_command(leasehold_bin());
    command.env("LEASEHOLD_SERVER", server).envs(variables.iter().copied());
    let output = command.args(["release", "r", "1"]).args(flags).output().expect("the binary");
    (output, fake.received())
}

fn assert_refused(output: &Output, row: &Value) {
    let error = text(&output.stderr).to_lowercase();
    assert_eq!(output.status.code(), Some(64), "{row}: {error}");
    assert!(error.contains(string(&row["refused"])), "{row}: {error}");
    assert!(row["hidden"].as_str().is_none_or(|it| !error.contains(it)), "{row}: {error}");
}

#[test]
fn addresses() {
    for row in rows("/servers") {
        let value = string(&row["value"]);
        if row["refused"].is_string() {
            assert_refused(&release("http://a:1", &[], &["--server", value]).0, &row);
        } else if row["means"] == Value::from(["http://a:1"]) {
            assert_eq!(release(value, &[], &[]).1.len(), 1, "{row}");
        }
    }
    for value in rows("/no_servers/values") {
        let (output, _) = release("http://a:1", &[], &["--server", string(&value)]);
        assert_eq!(output.status.code(), Some(64), "{value}");
    }
}

#[test]
fn credentials() {
    for row in rows("/credentials") {
        let variable = ("LEASEHOLD_CREDENTIAL", string(&row["value"]));
        let (_, received) = release("http://a:1", &[variable], &[]);
        let expected = format!("Bearer {}", string(&row["means"]));
        assert_eq!(received[0].header("authorization"), Some(expected.as_str()), "{row}");
    }
}

#[test]
fn an_empty_value_is_left_out() {
    let names = [
        "LEASEHOLD_CREDENTIAL",
        "LEASEHOLD_CREDENTIAL_FILE",
        "LEASEHOLD_SERVER_CA",
        "LEASEHOLD_SERVER_PROXY",
        "LEASEHOLD_CLIENT_ID",
    ];
    for value in rows("/left_out/values") {
        let empty = string(&value);
        let flags = ["--credential-file", empty, "--server-ca", empty];
        let (output, received) = release("http://a:1", &names.map(|name| (name, empty)), &flags);
        assert_eq!(received.len(), 1, "{value}: {}", text(&output.stderr));
        assert_eq!(received[0].header("authorization"), None);
    }
}

#[test]
fn headers() {
    for row in rows("/headers") {
        let name = string(&row["name"]);
        let header = format!("{name}: {}", string(&row["value"]));
        let variables = [
            ("LEASEHOLD_CREDENTIAL", string(&row["credential"])),
            ("LEASEHOLD_SERVER_PROXY", string(&row["proxy"])),
        ];
        let (output, received) = release("http://a:1", &variables, &["--header", &header]);
        if row["refused"].is_string() {
            assert_refused(&output, &row);
        } else {
            assert_eq!(received[0].header(&name.to_lowercase()), row["means"].as_str(), "{row}");
        }
    }
    for name in rows("/reserved_headers") {
        let (output, _) =
            release("http://a:1", &[], &["--header", &format!("{}: 1", string(&name))]);
        assert_eq!(output.status.code(), Some(64), "{name}");
    }
}
