//! A mock OTLP collector. The test decides when and how each export is answered.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use leasehold_harness::{Value, within};

use crate::TIMEOUT;

pub(super) struct Collector(TcpListener);

/// A request that waits for its answer.
pub(super) struct Export {
    stream: TcpStream,
    pub(super) head: String,
    /// The attributes of a span and of its node are copied into it as plain fields.
    pub(super) spans: Vec<Value>,
}

impl Collector {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        Self(listener)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().expect("it is bound"))
    }

    pub(super) fn accept(&self) -> Export {
        let (stream, _) = within(TIMEOUT, "an export", || self.0.accept().ok());
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head).expect("a head") > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.expect("a length").parse().expect("a number")];
        reader.read_exact(&mut body).expect("a body");
        let body: Value = serde_json::from_slice(&body).expect("JSON");
        let node = &body["resourceSpans"][0];
        let spans = list(&node["scopeSpans"][0]["spans"]).map(|span| {
            let mut flat = span.clone();
            for pair in list(&span["attributes"]).chain(list(&node["resource"]["attributes"])) {
                let value = pair["value"].as_object().and_then(|typed| typed.values().next());
                flat[pair["key"].as_str().expect("a key")] = value.expect("a value").clone();
            }
            flat
        });
        Export { stream: reader.into_inner(), head, spans: spans.collect() }
    }

    /// Takes exports until `count` spans have come, and asserts that there are no more in them.
    pub(super) fn take(&self, count: usize) -> Vec<Value> {
        let mut spans = Vec::new();
        while spans.len() < count {
            spans.extend(self.accept().answer(200, r#"{"partialSuccess":{}}"#));
        }
        assert_eq!(spans.len(), count, "{spans:?}");
        spans
    }
}

impl Export {
    pub(super) fn answer(mut self, status: u16, body: &str) -> Vec<Value> {
        let head =
            format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}", body.len());
        self.stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).expect("the node waits");
        self.spans
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().expect("a list").iter()
}
