//! Streamed responses: paused readers, HTTP/1.0, and broken transfers.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use leasehold_harness::{Server, ask, json, with};

use crate::proxies::nginx;
use crate::{configured, server};

const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";

/// Makes the backup larger than the socket buffers.
fn fill(server: &Server) {
    let mut client = server.client();
    for batch in 0..15 {
        let fields = json!({"op": "acquire", "metadata": {"k": "v".repeat(4_000)}});
        let one = |n| with(ask(&format!("r/{batch}/{n}"), "a", 600_000), fields.clone());
        client.post("/v1/batch", &json!({"operations": (0..50).map(one).collect::<Vec<_>>()})).ok();
    }
}

/// Sends a GET and reads the response head.
fn begin(addr: SocketAddr, target: &str, connection: &str) -> TcpStream {
    let mut socket = TcpStream::connect(addr).expect("it listens");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("the socket is open");
    let request = format!("GET {target}\r\nHost: localhost\r\nConnection: {connection}\r\n\r\n");
    socket.write_all(request.as_bytes()).expect("the request is sent");
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        socket.read_exact(&mut byte).expect("the head is whole");
        head.push(char::from(byte[0]));
    }
    assert!(head.contains(" 200 OK"), "{head}");
    assert_eq!(head.contains("chunked"), target.ends_with("HTTP/1.1"), "{head}");
    socket
}

fn rest(mut socket: TcpStream) -> Result<Vec<u8>, ErrorKind> {
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).map_err(|error| error.kind())?;
    Ok(bytes)
}

#[test]
fn a_reader_may_pause_for_longer_than_a_dead_client_is_waited_for() {
    let server = configured().flag("--write-timeout-ms", 120_000).start();
    fill(&server);
    let socket = begin(server.addr(), "/v1/backup HTTP/1.1", "close");
    // The pause is the input: the kernel gives a dead client 10 s.
    std::thread::sleep(Duration::from_secs(12));
    assert!(rest(socket).expect("it is not cut").ends_with(LAST_CHUNK));
}

#[test]
fn with_http_1_0_a_whole_backup_ends_in_a_close_and_a_cut_one_in_a_reset() {
    let mut server = server();
    fill(&server);
    let whole = rest(begin(server.addr(), "/v1/backup HTTP/1.0", "keep-alive"));
    assert!(whole.expect("it ends in a close").len() > 3_000_000);
    let socket = begin(server.addr(), "/v1/backup HTTP/1.0", "close");
    server.kill9();
    assert_eq!(rest(socket).err(), Some(ErrorKind::ConnectionReset));
}

#[test]
#[ignore = "needs nginx"]
fn nginx_does_not_pass_a_cut_stream_off_as_whole() {
    let mut server = server();
    let proxy = nginx(&server, "proxy_http_version 1.0;");
    let socket = begin(proxy.addr(), "/v1/watch HTTP/1.1", "close");
    server.kill9();
    assert!(!rest(socket).expect("nginx closes").ends_with(LAST_CHUNK));
}
