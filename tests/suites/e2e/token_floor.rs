//! A new service in front of storage that holds tokens of an earlier service.

use leasehold_harness::redis::Redis;
use leasehold_harness::{Server, Value, ask, json};

use crate::cli::expect_ok;
use crate::{configured, server};

fn take(server: &Server, resource: &str) -> u64 {
    server.client().acquire(&ask(resource, "a", 60_000)).token()
}

fn concern(server: &Server) -> Value {
    server.client().get("/v1/attention").ok()["items"][0].clone()
}

#[test]
fn a_floor_counts_from_the_first_grant_and_never_lowers_anything() {
    let mut server = configured().flag("--token-floor", 5_000).flag("--token-jump", "off").start();
    assert_eq!(take(&server, "first"), 5_001);
    for (floor, next) in [(5_000, 5_002), (7, 5_003), (9_000, 9_001)] {
        server.kill9();
        server.set_flag("--token-floor", floor);
        server.restart();
        assert_eq!(take(&server, &floor.to_string()), next);
    }
    server.client().renew("first", 5_001).ok();
}

#[test]
#[ignore = "needs Redis"]
fn auto_goes_above_the_storage_once_and_a_restart_does_not_need_the_storage() {
    let mut redis = Redis::start();
    let mut server = configured().flag("--token-jump", "off").start();
    let url = redis.url();
    expect_ok(&server, &["fence", "install", "--redis", &url]);
    let mut store = redis::Client::open(&*url).expect("an address");
    redis::cmd("FCALL")
        .arg(&["leasehold_seal", "1", "fence:{r}", "700"])
        .exec(&mut store)
        .expect("it is sealed");

    let new = |floor| configured().flag("--fence-url", &url).flag("--token-floor", floor);
    let refused = new("699").try_start().expect_err("it is too low");
    assert!(refused.output.contains("699 is below 700"), "{}", refused.output);
    let unwritten = take(&new("auto").start(), "r");
    assert!(unwritten > 700 + (1 << 40), "{unwritten}");

    // This one was started without a floor.
    assert_eq!(take(&server, "low"), 1);
    let mut restart = |flag, value: &str, resource| {
        server.kill9();
        server.set_flag(flag, value);
        server.restart();
        (take(&server, resource), concern(&server)["code"].clone())
    };
    assert_eq!(restart("--fence-url", &url, "a"), (2, json!("tokens_behind")));
    let (first, concern) = restart("--token-floor", "auto", "b");
    assert!(first > unwritten, "{first} repeats a token of the service before");
    assert_eq!(concern, Value::Null);
    redis::cmd("FCALL")
        .arg(&["leasehold_seal", "1", "fence:{b}"])
        .arg(first)
        .exec(&mut store)
        .expect("it is sealed");
    assert_eq!(restart("--token-floor", "auto", "c").0, first + 1);
    redis.kill9();
    assert_eq!(restart("--token-floor", "auto", "d").0, first + 2);
    assert_eq!(new("auto").try_start().expect_err("no floor is known").status.code(), Some(69));
}

#[test]
fn a_floor_and_the_clock_count_whichever_is_higher() {
    let low = take(&configured().flag("--token-floor", 5_000).start(), "r");
    assert!((1 << 44..1 << 50).contains(&low), "{low}");
    let high = take(&configured().flag("--token-floor", 1_u64 << 50).start(), "r");
    assert_eq!(high, (1 << 50) + 1);
}

#[test]
fn a_fence_check_of_a_token_that_was_never_issued_asks_for_attention() {
    let server = server();
    let token = json!(take(&server, "r") + 40);
    server.client().post("/v1/fence/check", &json!({"resource": "r", "token": token})).ok();
    let concern = concern(&server);
    assert_eq!((&concern["code"], &concern["threshold"]), (&json!("tokens_behind"), &token));
}
