//! The usual HTTP clients get through with their defaults.
//!
//! Each file in `stock_clients/` is a list of the requests that one client has sent, byte for byte.

use std::fs;
use std::path::Path;

use super::scripted::Scripted;
use super::{service, trusting};

#[test]
fn what_stock_clients_send_reaches_the_upstream() {
    let (service, upstream) = (service(), Scripted::start());
    let proxy = trusting(&service, &upstream.url()).start();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fencing/proxy/stock_clients");
    let files: Vec<_> = fs::read_dir(folder).expect("the recordings are there").collect();
    assert!(!files.is_empty());
    for file in files {
        let recorded = fs::read_to_string(file.expect("it can be listed").path()).expect("text");
        let requests: Vec<String> = serde_json::from_str(&recorded).expect("a list of strings");
        let mut client = proxy.client();
        for request in requests {
            let (head, body) = request.split_once("\r\n\r\n").expect("a head and a body");
            client.send(request.as_bytes()).expect(&request);
            let mut link = upstream.accept();
            let received = link.request();
            assert_eq!(Some(received.line.as_str()), head.lines().next());
            assert_eq!(received.body, body.as_bytes(), "{request}");
            assert_eq!(received.header("upgrade"), None, "{request}");
            link.send("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            assert_eq!(client.finish().status, 200, "{request}");
            if request.contains("\r\nConnection: close\r\n") {
                client = proxy.client();
            }
        }
    }
}
