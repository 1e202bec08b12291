//! Behind nginx and HAProxy: with their defaults, and with the configurations of the manual.

use std::net::SocketAddr;

use leasehold_harness::haproxy::Haproxy;
use leasehold_harness::nginx::Nginx;
use leasehold_harness::process::{clean_command, client_of};
use leasehold_harness::{
    Client, Server, Watcher, ask, certificate, eventually, json, leasehold_bin, with,
};

use crate::server;

pub(crate) fn nginx(server: &Server, more: &str) -> Nginx {
    let node = server.addr();
    Nginx::serving(|at| {
        format!("server {{ listen {at}; location / {{ proxy_pass http://{node}; {more} }} }}")
    })
}

fn haproxy(server: &Server, more: &str) -> Haproxy {
    let node = server.addr();
    Haproxy::start(|at| format!("listen locks\n bind {at}\n server node {node}\n {more}"))
}

/// A configuration of the manual, with this server in the place of every node.
fn documented(language: &str, server: &Server, at: SocketAddr) -> String {
    let mut blocks = include_str!("../../../docs/proxy.md").split("```");
    let block = blocks.find_map(|block| block.strip_prefix(language)).expect("it has the block");
    let mut text = block.replace(" 80;", &format!(" {at};")).replace(" :80", &format!(" {at}"));
    for node in 1..=3 {
        text = text.replace(&format!("10.0.0.{node}:7070"), &server.addr().to_string());
    }
    assert!(text.contains(&at.to_string()) && !text.contains(" 10."), "{text}");
    text
}

/// Watches, locks, keeps a lease alive and takes a backup.
fn everything_works(server: &Server, proxy: SocketAddr, recognised: bool) {
    let mut watcher = Watcher::new(proxy, "resource=r", None);
    watcher.connect();
    let mut client = Client::new(proxy);
    let granted = client.acquire(&with(ask("r", "a", 60_000), json!({"wait_ms": 60_000})));
    assert_eq!(watcher.wait().event()["token"], granted.token());
    let warning = granted.header("leasehold-warning").unwrap_or_default();
    assert_eq!(warning.contains("60000 is shortened to 58000"), recognised, "{granted}");

    // As `curl -X POST` sends it: no body and no length.
    let lease = client.open_lease("a", 60_000);
    let request = format!("POST /v1/leases/{lease}/keep-alive HTTP/1.1\r\nHost: vm\r\n\r\n");
    client.send(request.as_bytes()).expect("the request is sent");
    assert_eq!(client.finish().ok()["lease_id"], lease);

    let dir = tempfile::tempdir().expect("a directory");
    let mut backup = client_of(leasehold_bin(), server);
    backup.env("LEASEHOLD_SERVER", format!("http://{proxy}"));
    let done = backup.arg("backup").arg(dir.path().join("backup")).output().expect("it runs");
    assert!(done.status.success(), "{done:?}");
}

fn a_waiter_that_hangs_up_leaves(server: &Server, proxy: SocketAddr) {
    let (mut direct, mut waiter) = (server.client(), Client::new(proxy));
    direct.acquire(&ask("busy", "a", 60_000)).ok();
    waiter.begin_acquire(&with(ask("busy", "b", 60_000), json!({"wait_ms": 60_000})));
    eventually("it waits", || direct.queue_length("busy") == 1);
    drop(waiter);
    eventually("it has left", || direct.queue_length("busy") == 0);
}

#[test]
#[ignore = "needs nginx"]
fn nginx_works_with_its_defaults() {
    let server = server();
    // The default of nginx 1.22, spelled out so that the test keeps its meaning with later ones.
    let proxy = nginx(&server, "proxy_http_version 1.0; proxy_set_header Connection close;");
    everything_works(&server, proxy.addr(), true);
    a_waiter_that_hangs_up_leaves(&server, proxy.addr());
}

#[test]
#[ignore = "needs HAProxy"]
fn haproxy_works_with_its_defaults() {
    let server = server();
    let proxy = haproxy(&server, "");
    everything_works(&server, proxy.addr(), false);
}

#[test]
#[ignore = "needs nginx"]
fn nginx_works_as_documented() {
    let server = server();
    let proxy = Nginx::serving(|at| documented("nginx", &server, at));
    everything_works(&server, proxy.addr(), true);
    a_waiter_that_hangs_up_leaves(&server, proxy.addr());
}

#[test]
#[ignore = "needs nginx, openssl"]
fn nginx_passes_a_large_token_over_tls_as_documented() {
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path().display().to_string();
    certificate::make(home.path(), "IP:127.0.0.1");
    let generate = ["generate", "certificates", dir.as_str(), "--host", "locks.example"];
    assert!(
        clean_command(leasehold_bin()).args(generate).output().expect("it runs").status.success()
    );
    let server = Server::builder(leasehold_bin())
        .flag("--tls-cert", format!("{dir}/node.pem"))
        .flag("--tls-key", format!("{dir}/node.key"))
        .start();
    let blocks = include_str!("../../../docs/proxy.md").split("```");
    let blocks: Vec<_> = blocks.filter_map(|block| block.strip_prefix("nginx")).collect();
    let proxy = Nginx::serving(|at| {
        documented("nginx", &server, at)
            .replace(&format!("listen {at};"), &blocks[1].replace("443", &at.to_string()))
            .replace("proxy_pass http://leasehold;", blocks[2])
            .replace("/etc/nginx/tls", &dir)
    });
    let done = clean_command(leasehold_bin())
        .env("LEASEHOLD_SERVER", format!("https://{}", proxy.addr()))
        .env("LEASEHOLD_SERVER_CA", home.path().join(certificate::CERTIFICATE))
        .env("LEASEHOLD_CREDENTIAL", "x".repeat(27_000))
        .arg("locks")
        .output()
        .expect("it runs");
    assert!(done.status.success(), "{done:?}");
}

#[test]
#[ignore = "needs HAProxy"]
fn haproxy_works_as_documented() {
    let server = server();
    let proxy = Haproxy::start(|at| documented("haproxy", &server, at));
    everything_works(&server, proxy.addr(), true);
    a_waiter_that_hangs_up_leaves(&server, proxy.addr());
}

#[test]
#[ignore = "needs HAProxy"]
fn haproxy_cuts_a_wait_on_a_frozen_node() {
    let server = server();
    let patient = |at| documented("haproxy", &server, at).replace("server 70s", "server 1h");
    let proxy = Haproxy::start(patient);
    let mut direct = server.client();
    let mut waiter = Client::new(proxy.addr());
    direct.acquire(&ask("busy", "a", 60_000)).ok();
    waiter.begin_acquire(&with(ask("busy", "b", 60_000), json!({"wait_ms": 50_000})));
    eventually("it waits", || direct.queue_length("busy") == 1);

    server.freeze();
    eventually("the client can turn to another node", || waiter.has_answer());
    server.thaw();
}

#[test]
#[ignore = "needs nginx, HAProxy"]
fn a_wait_in_parts_keeps_its_place_also_when_the_proxy_cuts_one() {
    let server = server();
    let nginx = nginx(&server, "proxy_read_timeout 2s;");
    let haproxy = haproxy(&server, "timeout server 2s");
    for (name, proxy) in [("nginx", nginx.addr()), ("haproxy", haproxy.addr())] {
        let part = |wait_ms: u64| {
            let fields = json!({"wait_ms": wait_ms, "request_id": name, "keep_place": true});
            with(ask(name, "first", 60_000), fields)
        };
        let (mut holder, mut first, mut second) =
            (server.client(), Client::new(proxy), server.client());
        holder.acquire(&ask(name, "holder", 60_000)).ok();
        first.begin_acquire(&part(60_000));
        eventually("the first waits", || holder.queue_length(name) == 1);
        second.begin_acquire(&with(ask(name, "second", 60_000), json!({"wait_ms": 60_000})));
        assert_eq!(first.finish().status, 504, "{name}");
        for _ in 0..3 {
            let problem = Client::new(proxy).acquire(&part(100)).problem(409, "wait_timeout");
            assert_eq!([&problem["position"], &problem["queue_length"]], [1, 2], "{name}");
        }
    }
}
