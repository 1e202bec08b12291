//! `leasehold fence-proxy` in front of a real nginx or a scripted upstream.

mod bounds;
mod crash;
mod forwarding;
mod load;
mod lock;
mod metrics;
mod order;
pub(crate) mod process;
mod restored;
mod rule;
mod scripted;
mod short_ttl;
mod stock_clients;
mod succession;
mod surroundings;
mod tokens;
mod upstreams;

use leasehold_harness::{Client, Server, leasehold_bin};
use process::Proxy;

/// A lock service to hold the proxy's own lock.
fn service() -> Server {
    Server::builder(leasehold_bin()).start()
}

/// A proxy without token checks, for made-up tokens.
fn trusting(service: &Server, upstream: &str) -> process::Builder {
    Proxy::builder(service, upstream).flag("--check-tokens", "off")
}

/// The bytes of a fenced PUT.
fn put(path: &str, resource: &str, token: u64, body: &str) -> Vec<u8> {
    let fencing = format!("Fencing-Resource: {resource}\r\nFencing-Token: {token}\r\n");
    let length = body.len();
    format!("PUT {path} HTTP/1.1\r\nHost: store\r\n{fencing}Content-Length: {length}\r\n\r\n{body}")
        .into_bytes()
}

/// Sends a PUT on a connection of its own, and leaves the answer for later.
fn begin_put(proxy: &Proxy, path: &str, resource: &str, token: u64) -> Client {
    let mut client = proxy.client();
    client.send(&put(path, resource, token, "body")).expect("the proxy reads");
    client
}
