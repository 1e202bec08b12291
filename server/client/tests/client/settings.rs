//! The table of values that the commands and all libraries share.

use leasehold_client::wire::Code;
use leasehold_client::{Builder, Client};
use leasehold_client_fake::{Fake, Received, Reply};
use serde_json::Value;

fn rows(path: &str) -> Vec<Value> {
    let text = include_str!("../../../../plugins/clients/conformance/settings.json");
    let table: Value = serde_json::from_str(text).expect("JSON");
    table.pointer(path).and_then(Value::as_array).expect("a list").clone()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn assert_refused(builder: Builder, row: &Value) {
    let error = builder.build().expect_err(&row.to_string()).to_string().to_lowercase();
    assert!(error.contains(text(&row["refused"])), "{row}: {error}");
    assert!(row["hidden"].as_str().is_none_or(|it| !error.contains(it)), "{row}: {error}");
}

/// The request that a client with these settings sends.
async fn request_of(builder: Builder) -> Received {
    let fake = Fake::start(|_| Reply::code(403, Code::Forbidden)).await.expect("a port");
    let client = builder.server(fake.url()).build().expect("legal settings");
    client.release("r", 1).await.expect_err("refused");
    fake.received().remove(0)
}

#[test]
fn addresses() {
    for row in rows("/servers") {
        let builder = Client::builder().server(text(&row["value"]));
        match row["means"].as_array() {
            Some(urls) => assert_eq!(urls, builder.build().expect("an address").server_urls()),
            None => assert_refused(builder, &row),
        }
    }
    for value in rows("/no_servers/values") {
        Client::new(text(&value)).expect_err("no address");
    }
}

#[tokio::test]
async fn credentials() {
    for row in rows("/credentials") {
        let request = request_of(Client::builder().credential(text(&row["value"]))).await;
        let expected = format!("Bearer {}", text(&row["means"]));
        assert_eq!(request.header("authorization"), Some(expected.as_str()));
    }
}

#[tokio::test]
async fn an_empty_value_is_left_out() {
    for value in rows("/left_out/values") {
        let empty = text(&value);
        let others = Client::builder().ca_file(empty).proxy(empty).client_id(empty);
        for builder in [others.clone().credential(empty), others.credential_file(empty)] {
            let request = request_of(builder).await;
            assert_eq!(request.header("authorization"), None);
            assert!(text(&request.json()["client_id"]).starts_with("rust-"));
        }
    }
}

#[tokio::test]
async fn headers() {
    for row in rows("/headers") {
        let name = text(&row["name"]);
        let builder = Client::builder().header(name, text(&row["value"]));
        let builder = builder.credential(text(&row["credential"])).proxy(text(&row["proxy"]));
        if row["refused"].is_string() {
            assert_refused(builder.server("http://127.0.0.1:1"), &row);
        } else {
            let request = request_of(builder).await;
            assert_eq!(request.header(&name.to_lowercase()), row["means"].as_str(), "{row}");
        }
    }
    for name in rows("/reserved_headers") {
        let builder = Client::builder().server("http://127.0.0.1:1").header(text(&name), "1");
        builder.build().expect_err(text(&name));
    }
}

#[tokio::test]
async fn an_empty_command_or_certificate_counts_as_left_out() {
    let request = request_of(Client::builder().credential_command(" ").certificate("", "")).await;
    assert_eq!(request.header("authorization"), None);
    Client::builder()
        .server("http://a")
        .certificate("", "key.pem")
        .build()
        .expect_err("a key alone");
}
