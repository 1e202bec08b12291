//! Finds the address of a request's client. Behind trusted proxies, it is taken from
//! `X-Forwarded-For`.

use actix_web::http::header::{HeaderMap, X_FORWARDED_FOR};
use ipnet::IpNet;
use std::net::SocketAddr;

/// The client's address. `None` if the request has no peer address.
pub(crate) fn of_head(head: &actix_http::RequestHead, proxies: &[IpNet]) -> Option<SocketAddr> {
    head.peer_addr.map(|at| of(at, &head.headers, proxies))
}

/// Returns the last address on the request's way that is not a trusted proxy.
///
/// Each proxy appends the address of its own peer to `X-Forwarded-For`, and a client can write
/// anything before that. So the list is read from its end, and only as far as trusted proxies have
/// written it. Otherwise a client could forge its address.
fn of(peer: SocketAddr, headers: &HeaderMap, trusted: &[IpNet]) -> SocketAddr {
    let is_trusted =
        |at: SocketAddr| trusted.iter().any(|net| net.contains(&at.ip().to_canonical()));
    if !is_trusted(peer) {
        return peer;
    }
    let lines = headers.get_all(X_FORWARDED_FOR).rev();
    let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut source = peer;
    while is_trusted(source)
        && let Some(before) = hops.next().and_then(parse)
    {
        source = before;
    }
    source
}

fn parse(hop: &[u8]) -> Option<SocketAddr> {
    let hop = std::str::from_utf8(hop).ok()?.trim();
    hop.parse().map(|ip| SocketAddr::new(ip, 0)).or_else(|_| hop.parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_trusted_proxies_appended_counts() {
        let trusted = ["10.0.0.0/24".parse().expect("a network")];
        for (peer, lines, expected) in [
            ("10.9.9.9:5", &["192.0.2.1"][..], "10.9.9.9:5"),
            ("10.0.0.1:5", &[], "10.0.0.1:5"),
            ("10.0.0.1:5", &["192.0.2.66, 192.0.2.1"], "192.0.2.1:0"),
            ("10.0.0.1:5", &["192.0.2.66,192.0.2.1", "10.0.0.2"], "192.0.2.1:0"),
            ("[::ffff:10.0.0.1]:5", &["[fd00::1]:81"], "[fd00::1]:81"),
            ("10.0.0.1:5", &["192.0.2.66, unknown"], "10.0.0.1:5"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(X_FORWARDED_FOR, line.parse().expect("a header"));
            }
            let source = of(peer.parse().expect("an address"), &headers, &trusted);
            assert_eq!(source.to_string(), expected, "{lines:?}");
        }
    }
}
