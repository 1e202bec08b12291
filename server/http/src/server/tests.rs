//! Tests over real sockets: the behaviour that we need from actix, and what we add. An upgrade of
//! actix has to pass them.

use crate::Parts;
use crate::Server;
use crate::Settings;
use crate::Sockets;
use crate::start;
use crate::testing::parts;
use leasehold_node::{Metrics, Node};
use prometheus::Registry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(20);
/// What a wrong outcome would have to wait for.
const HOUR: Duration = Duration::from_secs(3_600);
const HEAD_TIMEOUT: Duration = Duration::from_millis(400);

struct Running {
    server: Server,
    node: Node,
    address: SocketAddr,
    _files: tempfile::TempDir,
}

fn serve(settings: Settings, node: &Node, registry: Registry) -> Server {
    let sockets = Sockets::bind(&settings).expect("free ports");
    start(sockets, parts(settings, node, registry)).expect("they are bound")
}

async fn running_with(change: impl FnOnce(&mut Settings)) -> Running {
    let files = tempfile::tempdir().expect("a directory");
    let registry = Registry::new();
    let metrics = Metrics::new(&registry).expect("new names");
    let config = crate::testing::node_config(files.path());
    let node = Node::start(config, metrics).await.expect("an empty directory is bootstrapped");
    let mut settings = Settings {
        listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
        head_timeout: HEAD_TIMEOUT,
        body_timeout: Duration::from_millis(300),
        linger: Duration::from_millis(100),
        ..Settings::default()
    };
    change(&mut settings);
    let server = serve(settings, &node, registry);
    let address = server.addresses()[0];
    let running = Running { server, node, address, _files: files };
    let mut ready = running.connect().await;
    until("it is ready", async || ready.exchange(&get("/readyz")).await.status == 200).await;
    running
}

async fn running() -> Running {
    running_with(|_| {}).await
}

impl Running {
    async fn connect(&self) -> Client {
        connect(self.address).await
    }

    /// The value of one series at `/metrics`.
    async fn count(&self, series: &str) -> u64 {
        let text = self.connect().await.exchange(&get("/metrics")).await.body;
        let line = text.lines().find_map(|line| line.strip_prefix(series));
        // The series of a route are born on first use.
        let unborn = series.starts_with("leasehold_http_requests_total").then_some("0");
        line.or(unborn)
            .unwrap_or_else(|| panic!("no series {series}"))
            .trim()
            .parse()
            .expect("a count")
    }

    async fn hold(&self, resource: &str) {
        let answer = self.connect().await.exchange(&acquire(resource, 0)).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
}

struct Client(TcpStream);

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
    /// The server closed the connection after it.
    closed: bool,
}

async fn connect(address: SocketAddr) -> Client {
    Client(TcpStream::connect(address).await.expect("somebody listens"))
}

impl Client {
    async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.write_all(bytes.as_ref()).await.expect("the server reads");
    }

    async fn exchange(&mut self, request: &str) -> Response {
        self.send(request).await;
        self.answer().await
    }

    async fn answer(&mut self) -> Response {
        tokio::time::timeout(TIMEOUT, self.read()).await.expect("an answer in time")
    }

    async fn read(&mut self) -> Response {
        let mut bytes = Vec::new();
        let (head, length) = loop {
            assert_ne!(self.0.read_buf(&mut bytes).await.expect("no reset"), 0, "{bytes:?}");
            let text = String::from_utf8_lossy(&bytes).into_owned();
            if let Some((head, _)) = text.split_once("\r\n\r\n") {
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                break (
                    head.to_owned(),
                    length.map_or(0, |n| n.parse::<usize>().expect("a length")),
                );
            }
        };
        let whole = head.len() + 4 + length;
        while bytes.len() < whole {
            assert_ne!(self.0.read_buf(&mut bytes).await.expect("no reset"), 0, "cut short");
        }
        assert_eq!(
            bytes.len(),
            whole,
            "nothing but one answer: {}",
            String::from_utf8_lossy(&bytes)
        );
        let body = String::from_utf8(bytes[head.len() + 4..].to_vec()).expect("text");
        let status = head[9..12].parse().expect("a status");
        let closed = matches!(
            tokio::time::timeout(Duration::from_millis(50), self.0.read_u8()).await,
            Ok(Err(_))
        );
        Response { status, head, body, closed }
    }

    /// Asserts that the server closes the connection without sending more.
    async fn is_closed(&mut self) {
        let read = tokio::time::timeout(TIMEOUT, self.0.read_u8()).await.expect("closed in time");
        assert!(read.is_err(), "closed, and nothing said");
    }
}

impl Response {
    fn is_problem(&self, status: u16, code: &str) {
        assert_eq!(self.status, status, "{self:?}");
        assert!(self.body.contains(&format!("\"code\":\"{code}\"")), "{self:?}");
        assert!(self.head.contains("content-type: application/problem+json"), "{self:?}");
        let trace = self.head.lines().find_map(|line| line.strip_prefix("leasehold-trace-id: "));
        assert!(self.body.contains(trace.expect("the trace is in the head")), "{self:?}");
    }
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

fn post(path: &str, body: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn acquire(resource: &str, wait_ms: u64) -> String {
    let body = format!(
        r#"{{"resource":"{resource}","client_id":"c","ttl_ms":60000,"wait_ms":{wait_ms}}}"#
    );
    post("/v1/acquire-lock", &body)
}

async fn until(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !check().await {
        assert!(begun.elapsed() < TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

const WAITING: &str = "leasehold_http_waiting";
const HUNG_UP: &str = r#"leasehold_http_requests_total{outcome="hung_up",route="acquire-lock"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn every_answer_repeats_the_correlation_id() {
    let running = running().await;
    let mut client = running.connect().await;
    let with_id = |request: String, id: &str| {
        request.replacen("Host:", &format!("Leasehold-Correlation-Id: {id}\r\nHost:"), 1)
    };
    for (request, status) in [(acquire("r", 0), 200), (acquire("r", 0), 409), (get("/v1/no"), 404)]
    {
        let answer = client.exchange(&with_id(request, &format!("a-{status}"))).await;
        assert_eq!(answer.status, status);
        assert!(
            answer.head.contains(&format!("leasehold-correlation-id: a-{status}")),
            "{answer:?}"
        );
        assert!(!answer.head.contains("leasehold-warning"), "{answer:?}");
    }
    let answer = client.exchange(&with_id(acquire("s", 0), &"x".repeat(65))).await;
    assert!(answer.head.contains("of 64 bytes") && !answer.head.contains("xxx"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_that_cannot_be_read_get_the_one_shape() {
    let running = running().await;
    let many: String = (0..200).map(|i| format!("x-{i}: 1\r\n")).collect();
    let floods = [
        (
            format!("GET /livez HTTP/1.1\r\nHost: localhost\r\nx: {}\r\n\r\n", "x".repeat(300_000)),
            431,
            "headers_too_large",
        ),
        (format!("GET /livez HTTP/1.1\r\nHost: localhost\r\n{many}\r\n"), 431, "headers_too_large"),
        (
            format!("GET /livez HTTP/1.1\r\nHost: localhost\r\nx: {}\r\n\r\n", "x".repeat(40_000)),
            431,
            "headers_too_large",
        ),
        ("GET / HTTP/1.1\r\nno colon\r\n\r\n".to_owned(), 400, "invalid_request"),
        ("\u{16}\u{3}\u{1}hello\r\n\r\n".to_owned(), 400, "invalid_request"),
    ];
    for (request, status, code) in floods {
        running.connect().await.exchange(&request).await.is_problem(status, code);
    }
    let unreadable =
        r#"leasehold_http_requests_total{outcome="headers_too_large",route="unreadable"}"#;
    assert_eq!(running.count(unreadable).await, 2);
}

/// A proxy and the node could otherwise disagree about where a request ends.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_wrong_framing_is_refused() {
    let running = running_with(|settings| settings.body_timeout = HOUR).await;
    let head = "POST /v1/acquire-lock HTTP/1.1\r\nHost: localhost\r\n\
                Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
    let body = r#"{"resource":"r","client_id":"c","ttl_ms":10000}"#;
    let size = format!("{:x}", body.len());
    let long = "x".repeat(20_000);
    for request in [
        format!("{head}{size}\r\n{body}\r\n0\r\n\n"),
        format!("{head}{size}\r\n{body}\r\n0\r\nx: y\n\r\n"),
        format!("{head}{size};{long}\r\n{body}\r\n0\r\n\r\n"),
        format!("{head}{size}\r\n{body}\r\n0\r\nx: {long}\r\n\r\n"),
        format!("GET /livez HTTP/1.1\r\nHost: localhost\r\n{}: y\r\n\r\n", "x".repeat(70_000)),
    ] {
        let answer = running.connect().await.exchange(&request).await;
        assert!(matches!(answer.status, 400 | 431), "{request:.200}: {answer:?}");
        assert!(answer.body.contains("urn:leasehold:problem:"), "{request:.200}: {answer:?}");
    }
    running.hold("r").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_ends_in_v1_is_named_as_the_mistake() {
    let running = running().await;
    let answer = running.connect().await.exchange(&get("/v1/v1/stats")).await;
    assert!(answer.status == 404 && answer.body.contains("remove /v1"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_that_do_not_arrive_are_not_waited_for() {
    let running = running().await;
    let mut first = running.connect().await;
    first.exchange("GET /livez HTTP/1.1\r\n").await.is_problem(408, "request_timeout");
    // The same on a connection that has been in use for a while, and with a trickle of bytes.
    let mut second = running.connect().await;
    assert_eq!(second.exchange(&get("/livez")).await.status, 200);
    tokio::time::sleep(HEAD_TIMEOUT * 2).await;
    assert_eq!(second.exchange(&get("/livez")).await.status, 200);
    for byte in b"GET /live" {
        second.send([*byte]).await;
        tokio::time::sleep(HEAD_TIMEOUT / 10).await;
    }
    second.answer().await.is_problem(408, "request_timeout");
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_are_bounded_in_size_and_time() {
    let running = running().await;
    let large = post("/v1/acquire-lock", &" ".repeat(33_000));
    running.connect().await.exchange(&large).await.is_problem(413, "too_large");
    let announced =
        "POST /v1/acquire-lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: 50\r\n\r\n{";
    running.connect().await.exchange(announced).await.is_problem(408, "request_timeout");
    let bulk = post("/v1/batch", &format!("{}{{\"operations\":[]}}", " ".repeat(200_000)));
    assert_eq!(running.connect().await.exchange(&bulk).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_from_the_head_alone_keeps_the_connection() {
    let running = running().await;
    let mut client = running.connect().await;
    let foreign = acquire("r", 0).replace("Host", "Origin: http://evil.example\r\nHost");
    for _ in 0..3 {
        let answer = client.exchange(&foreign).await;
        answer.is_problem(403, "forbidden");
        assert!(!answer.closed, "{answer:?}");
    }
    let typed = acquire("r", 0).replace("Host", "Content-Type: text/xml\r\nHost");
    client.exchange(&typed).await.is_problem(415, "unsupported_media_type");
    client.exchange(&post("/nowhere", "{}")).await.is_problem(404, "not_found");
    assert_eq!(client.exchange(&acquire("r", 0)).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_hangs_up_waits_no_more() {
    let running = running().await;
    running.hold("r").await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut client = running.connect().await;
        client.send(acquire("r", 60_000)).await;
        clients.push(client);
    }
    until("all wait", async || running.count(WAITING).await == 4).await;
    // Closed; closed one way; reset; closed with more requests sent ahead.
    let mut half = clients.pop().expect("four");
    half.0.shutdown().await.expect("open until now");
    let reset = clients.pop().expect("three");
    reset.0.set_zero_linger().expect("an open socket");
    let mut ahead = clients.pop().expect("two");
    ahead.send(acquire("r", 60_000).repeat(20)).await;
    drop((clients, reset, ahead));
    until("nobody waits", async || running.count(WAITING).await == 0).await;
    assert_eq!(running.count(HUNG_UP).await, 4);
    half.is_closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_on_without_waiting_is_cut_off() {
    let running = running().await;
    running.hold("r").await;
    let mut client = running.connect().await;
    client.send(acquire("r", 60_000)).await;
    until("it waits", async || running.count(WAITING).await == 1).await;
    // Large enough to fill every buffer on the way; the write fails once the server has closed.
    let _ = client.0.write_all(acquire("r", 0).repeat(50_000).as_bytes()).await;
    until("it is cut off", async || running.count(HUNG_UP).await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_sent_ahead_are_answered_in_their_order() {
    let running = running().await;
    running.hold("r").await;
    let mut client = running.connect().await;
    client.send(acquire("a", 0) + &acquire("r", 1_000)).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    client.send(acquire("b", 0)).await;
    let mut text = String::new();
    while text.matches("HTTP/1.1 ").count() < 3 {
        let mut part = vec![0; 4096];
        let read = client.0.read(&mut part).await.expect("open");
        assert_ne!(read, 0, "closed after {text}");
        text.push_str(std::str::from_utf8(&part[..read]).expect("text"));
    }
    let statuses: Vec<&str> = text.split("HTTP/1.1 ").skip(1).map(|rest| &rest[..3]).collect();
    assert_eq!(statuses, ["200", "409", "200"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_closed_and_a_waiting_one_is_not() {
    const IDLE: Duration = Duration::from_millis(600);
    for head_timeout in [HEAD_TIMEOUT, HOUR] {
        let running = running_with(|it| {
            it.head_timeout = head_timeout;
            it.idle_timeout = IDLE;
        })
        .await;
        running.hold("r").await;
        let mut client = running.connect().await;
        assert_eq!(client.exchange(&get("/livez")).await.status, 200);
        let sent = Instant::now();
        client.send(acquire("r", 1_000)).await;

        let mut rest = String::new();
        let closed = tokio::time::timeout(TIMEOUT, client.0.read_to_string(&mut rest)).await;
        closed.expect("it is closed").expect("no reset");
        assert!(rest.contains("wait_timeout") && rest.matches("HTTP/1.1").count() == 1, "{rest}");
        assert!(sent.elapsed() >= Duration::from_secs(1) + IDLE, "it counts from the answer");
        running.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_answers_everybody_and_takes_nothing_new() {
    let running = running_with(|it| (it.head_timeout, it.idle_timeout) = (HOUR, HOUR)).await;
    running.hold("r").await;
    let (mut waiter, mut other, mut prober) =
        (running.connect().await, running.connect().await, running.connect().await);
    waiter.send(acquire("r", 60_000)).await;
    until("it waits", async || running.count(WAITING).await == 1).await;
    running.server.drain();
    prober.exchange(&get("/readyz")).await.is_problem(503, "not_ready");
    assert_eq!(prober.exchange(&get("/livez")).await.status, 200);
    other.exchange(&acquire("s", 0)).await.is_problem(503, "shutting_down");
    let release = post("/v1/release-lock", r#"{"resource":"r","token":1000}"#);
    assert_eq!(other.exchange(&release).await.status, 409, "giving back is still taken");
    running.node.refuse();
    waiter.answer().await.is_problem(503, "shutting_down");
    let stopped = tokio::time::timeout(TIMEOUT, running.server.stop(HOUR)).await;
    stopped.expect("idle connections do not hold it up");
    assert!(TcpStream::connect(running.address).await.is_err(), "nobody listens");
    running.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_answered_in_time_is_cut() {
    let running = running().await;
    running.hold("r").await;
    let mut waiter = running.connect().await;
    waiter.send(acquire("r", 60_000)).await;
    until("it waits", async || running.count(WAITING).await == 1).await;
    running.server.stop(Duration::from_millis(300)).await;
    // A stop that outlasted the wait would have let its answer through.
    waiter.is_closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_can_have_an_address_of_its_own() {
    let running = running_with(|settings| settings.ops_listen = None).await;
    assert_eq!(running.server.ops_address(), None);
    let (node, registry) = (running.node.clone(), Registry::new());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let settings =
        Settings { listen: vec![any, any], ops_listen: Some(any), ..Settings::default() };
    let server = serve(settings, &node, registry);
    let ops = server.ops_address().expect("asked for");
    assert_eq!(connect(ops).await.exchange(&get("/livez")).await.status, 200);
    connect(ops).await.exchange(&get("/v1/locks")).await.is_problem(404, "not_found");
    for address in server.addresses() {
        connect(*address).await.exchange(&get("/readyz")).await.is_problem(404, "not_found");
        assert_eq!(connect(*address).await.exchange(&get("/livez")).await.status, 200);
        assert_eq!(connect(*address).await.exchange(&get("/v1/locks")).await.status, 200);
    }
    server.stop(Duration::from_secs(5)).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_without_a_request_is_closed_in_silence() {
    let running = running().await;
    running.connect().await.is_closed().await;
    let mut used = running.connect().await;
    assert_eq!(used.exchange(&get("/livez")).await.status, 200);
    used.send("\r\n").await;
    used.is_closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_proxied_wait_is_shortened() {
    let running = running_with(|settings| settings.proxied_wait_ms_max = 50).await;
    running.hold("r").await;
    let (new, old) = (acquire("r", 60_000), acquire("r", 60_000).replace("HTTP/1.1", "HTTP/1.0"));
    let mut direct = [running.connect().await, running.connect().await];
    direct[0].send(new.replace("Host", "Connection: close\r\nHost")).await;
    direct[1].send(&old).await;
    until("both wait", async || running.count(WAITING).await == 2).await;
    for (request, header) in
        [(&new, "X-Forwarded-For: 127.0.0.9"), (&new, "Via: 1.1 a"), (&old, "Connection: close")]
    {
        let request = request.replace("Host", &format!("{header}\r\nHost"));
        running.connect().await.exchange(&request).await.is_problem(409, "wait_timeout");
    }
    assert_eq!(running.count(WAITING).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn livez_fails_while_a_thread_is_stuck() {
    let running = running().await;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let settings = Settings {
        listen: vec![any],
        ops_listen: Some(any),
        workers: 1,
        stuck_after: Duration::from_millis(400),
        ..Settings::default()
    };
    let (go_on, gate) = std::sync::mpsc::channel::<()>();
    let gate = Arc::new(std::sync::Mutex::new(gate));
    let block = move || {
        let _ = gate.lock().expect("no panic").recv_timeout(TIMEOUT * 2);
    };
    let in_worker = block.clone();
    let list_settings = Arc::new(move |_: &_| {
        in_worker();
        Vec::new()
    });
    let sockets = Sockets::bind(&settings).expect("free ports");
    let parts = Parts { list_settings, ..parts(settings, &running.node, Registry::new()) };
    let server = start(sockets, parts).expect("bound");
    let ops = server.ops_address().expect("asked for");
    let probe = async |path| {
        // Wakes the other thread, in case the stuck one was the one to poll the test's sockets.
        tokio::spawn(async {}).await.expect("it runs");
        connect(ops).await.exchange(&get(path)).await
    };
    let noticed = async |text: &str| {
        until(text, async || probe("/livez").await.body.contains(text)).await;
        probe("/livez").await.is_problem(503, "not_ready");
        probe("/readyz").await.is_problem(503, "not_ready");
        go_on.send(()).expect("the thread waits");
        until("it recovers", async || probe("/livez").await.status == 200).await;
    };

    let mut client = connect(server.addresses()[0]).await;
    client.send(get("/v1/config")).await;
    noticed("an HTTP worker thread is stuck").await;
    let (entered, blocked) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        entered.send(()).expect("the test waits");
        block();
    });
    blocked.await.expect("the task runs");
    noticed("a thread of the node's runtime is stuck").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_thread_or_task_that_serving_needs_is_noticed() {
    let broken = async |server: &Server| {
        tokio::time::timeout(TIMEOUT, server.broken()).await.expect("it is noticed")
    };
    let running = running().await;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let settings = Settings { listen: vec![any], ..Settings::default() };
    let list_settings = Arc::new(|_: &_| {
        actix_web::rt::System::current().stop();
        Vec::new()
    });
    let sockets = Sockets::bind(&settings).expect("free ports");
    let parts = Parts { list_settings, ..parts(settings, &running.node, Registry::new()) };
    let server = start(sockets, parts).expect("bound");
    let mut client = connect(server.addresses()[0]).await;
    client.send(get("/v1/config")).await;
    assert_eq!(broken(&server).await, "an HTTP worker thread");

    running.node.shutdown().await;
    assert_eq!(broken(&running.server).await, "the task that follows the policies");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_refuse_large_reads_and_nothing_else() {
    let running = running_with(|settings| settings.answers_max = 1).await;
    let (large, mut hog) = (get("/v1/openapi.json"), running.connect().await);
    hog.send(large.repeat(1_000)).await;
    let unread = async || running.count("leasehold_http_unread_bytes").await;
    let send = async |request: &str| running.connect().await.exchange(request).await;
    until("a large read is refused", async || {
        // The hog itself is refused while another large answer is sent.
        hog.send(large.repeat(20)).await;
        send(&large).await.body.contains(r#""reason":"answers""#)
    })
    .await;
    running.hold("r").await;
    let grant = r#"{"resource":"r","token":1}"#;
    for request in [
        post("/v1/renew-lock", grant),
        get("/v1/locks"),
        post("/v1/release-lock", grant),
        get("/readyz"),
        get("/metrics"),
    ] {
        assert_eq!(send(&request).await.status, 200, "{request}");
    }
    assert!(send(&get("/v1/attention")).await.body.contains("answers_refused"));
    drop(hog);
    until("the memory is free", async || unread().await == 0).await;
    assert_eq!(send(&large).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_pipeline_gets_all_its_answers() {
    let running = running().await;
    let mut client = running.connect().await;
    let round = |i| acquire(&format!("r{i}"), 0) + &get("/v1/openapi.json") + &get("/livez");
    client.send((0..30).map(round).collect::<String>() + &get("/nowhere")).await;
    let mut bytes = Vec::new();
    while !String::from_utf8_lossy(&bytes).contains("HTTP/1.1 404") {
        let read = tokio::time::timeout(TIMEOUT, client.0.read_buf(&mut bytes)).await;
        assert_ne!(read.expect("more in time").expect("no reset"), 0);
    }
    assert_eq!(String::from_utf8_lossy(&bytes).matches("HTTP/1.1 200").count(), 90);
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_are_answered_and_refusals_counted_before_there_is_a_node() {
    let settings =
        Settings { listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))], ..Settings::default() };
    let mut sockets = Sockets::bind(&settings).expect("a free port");
    let (address, starting) = (sockets.addresses()[0], sockets.answer_probes().expect("bound"));
    let alive = connect(address).await.exchange(&get("/livez?verbose")).await;
    assert_eq!(alive.status, 200);
    for request in [get("/readyz"), acquire("r", 0), acquire("s", 0)] {
        connect(address).await.exchange(&request).await.is_problem(503, "not_ready");
    }
    let running = running().await;
    starting.end().await;
    let mut between = connect(address).await;
    between.send(get("/livez")).await;
    let _server = start(sockets, parts(settings, &running.node, Registry::new())).expect("bound");
    assert_eq!(between.answer().await.status, alive.status);

    let counted = r#""counts":[{"kind":"refusal","count":2}"#;
    until("the two acquires are in the journal, and the probe is not", async || {
        between.exchange(&get("/v1/journal?kind=refusal")).await.body.contains(counted)
    })
    .await;
}
