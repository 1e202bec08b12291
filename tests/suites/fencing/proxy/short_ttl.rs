//! Proxies whose lock has the shortest TTL, for tests that must see it expire or wait it out.
//!
//! On a busy machine such a proxy can lose its lock at any moment, and then acquires it again. So
//! these functions repeat what a stall has spoilt. A test that can do with a long TTL uses one.

use super::process::{Builder, Proxy, TIMEOUT};
use super::put;
use super::scripted::{Link, Scripted};
use leasehold_harness::{Client, Response, eventually, within};

/// The errors that a stall can cause.
const STALL_CODES: [&str; 3] = ["not_ready", "upstream_timeout", "check_unavailable"];

/// Makes the wait after an unclean takeover last a second and a half.
pub(super) fn with_short_waits(builder: Builder) -> Builder {
    builder
        .flag("--upstream-settle", "1ms")
        .flag("--upstream-timeout", "500ms")
        .flag("--check-timeout", "1s")
}

/// Gives the upstream a time-out that outlasts a stall. The default would be too long, because a
/// repeated start waits it out.
pub(super) fn with_settle_time(builder: Builder, settle: &str) -> Builder {
    builder.flag("--upstream-settle", settle).flag("--upstream-timeout", "10s")
}

/// Starts a proxy with the shortest TTL on a new directory.
pub(super) fn start(builder: Builder) -> Proxy {
    let mut proxy = builder.flag("--lock-ttl", "1s").unstarted();
    start_again(&mut proxy);
    proxy
}

/// Repeats the start until it succeeds. It fails while an earlier grant lasts, and also if its own
/// grant expires before the proxy has read it.
#[allow(clippy::print_stderr, reason = "a failed test shows why the starts were refused")]
pub(super) fn start_again(proxy: &mut Proxy) {
    within(TIMEOUT, "the proxy starts", || {
        proxy.try_start_again().inspect_err(|refused| eprintln!("{}", refused.output)).ok()
    });
}

/// Stops the proxy in order and starts it again, so that the new process has no reason to wait.
pub(super) fn restart_in_order(proxy: &mut Proxy) {
    within(TIMEOUT, "no stall spoils the stop or the start", || {
        eventually("the wait after the takeover is over", || proxy.metric("held_seconds") == 0.0);
        assert!(proxy.stop().success(), "{}", proxy.log());
        let has_stopped_in_order = !proxy.log().contains("the next start waits");
        let has_started_at_once = proxy.try_start_again().is_ok();
        if !has_started_at_once {
            start_again(proxy);
        }
        (has_stopped_in_order && has_started_at_once).then_some(())
    });
}

/// Repeats a request until the fence or the upstream has answered it.
pub(super) fn send(proxy: &Proxy, request: &[u8]) -> Response {
    within(TIMEOUT, "the fence or the upstream answers", || {
        let mut client = proxy.client();
        client.send(request).expect("the proxy reads");
        let answer = client.finish();
        let is_spoilt_by_a_stall =
            answer.status >= 500 && STALL_CODES.iter().any(|code| answer.json()["code"] == *code);
        (!is_spoilt_by_a_stall).then_some(answer)
    })
}

/// Sends a PUT of `/a` for the resource `r`.
pub(super) fn write(proxy: &Proxy, token: u64, body: &str) -> Response {
    send(proxy, &put("/a", "r", token, body))
}

/// Asserts that nginx has stored a write. A repeat may find the file that its first attempt created.
#[track_caller]
pub(super) fn assert_stored(answer: Response) {
    assert!(matches!(answer.status, 201 | 204), "{answer}");
}

/// Repeats a request until the upstream has received its last bytes, which are `end`.
pub(super) fn forward(
    proxy: &Proxy,
    upstream: &Scripted,
    request: &[u8],
    end: &[u8],
) -> (Client, Link) {
    within(TIMEOUT, "the request reaches the upstream", || {
        let mut client = proxy.client();
        client.send(request).expect("the proxy reads");
        let mut link = within(TIMEOUT, "the proxy connects or refuses", || {
            // In this order, no connection of a refused attempt is left for the next attempt.
            let is_refused = client.has_answer();
            let link = upstream.try_accept();
            (is_refused || link.is_some()).then_some(link)
        })?;
        link.receives(end).then_some((client, link))
    })
}
