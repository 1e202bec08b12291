//! Acquiring the upstream's lock, and the takeover rule, against a fake service.

use super::*;
use crate::takeover::Takeover;
use leasehold_client::api::{EndedHow, GrantRecord, GrantState, Metadata, Mode, Time};
use leasehold_client_fake::{Fake, Reply};
use serde_json::json;
use tempfile::TempDir;

const SETTLE: Duration = Duration::from_secs(30);
/// Our own TTL plus settle time, in seconds.
const OWN_WAIT: Option<u64> = Some(40);
const NOW_MS: u64 = 1_000_000;

fn lock_at(url: &str, home: Home) -> UpstreamLock {
    let client = Client::builder().servers([url]).client_id(home.client_id());
    let client = client.build().expect("a client");
    let ttl = Duration::from_secs(10);
    let resource = "fence-proxy/http://a:80".to_owned();
    UpstreamLock { client, home, resource, ttl, settle: SETTLE }
}

/// A directory whose last tenure was grant 99 of the cluster `one`.
fn used_home(dir: &TempDir) -> Home {
    let home = Home::open(dir.path(), "me").expect("a home");
    home.set_last_tenure(99).and_then(|()| home.set_cluster("one")).expect("written");
    home
}

/// A grant that ended `ago_ms` before the new one and announced this TTL and settle time.
fn ended(
    token: u64,
    by: &str,
    ago_ms: u64,
    [ttl, settle]: [&'static str; 2],
) -> GrantRecord<'static> {
    let pairs = [("ttl_ms".into(), ttl.into()), ("settle_ms".into(), settle.into())];
    let mut grant = live(token, by);
    grant.state = GrantState::Ended;
    grant.how = Some(EndedHow::Released);
    grant.ended_at = Some(Time(NOW_MS - ago_ms));
    grant.metadata = Some(Metadata(pairs.into_iter().collect()));
    grant
}

fn live(token: u64, by: &str) -> GrantRecord<'static> {
    let resource = "fence-proxy/http://a:80";
    GrantRecord::new(resource, token, by.to_owned(), "", Mode::Exclusive, Time(NOW_MS))
}

/// The cluster `one`, which has issued grant 100 after `earlier` (newest first).
async fn history(earlier: &[GrantRecord<'static>]) -> Fake {
    let items = [&[live(100, "me")], earlier].concat();
    let page = json!({ "items": items, "next_cursor": null });
    let stats = json!({
        "node_id": 1, "cluster_id": "one", "leader": 1, "version": "0", "uptime_ms": 0,
        "revision": "0", "last_token": 0, "locks": 0, "grants": 0, "waiters": 0, "leases": 0,
        "clients": 0, "watch_streams": 0, "usage": [], "latency": []
    });
    let service = Fake::start(move |request| {
        Reply::json(200, if request.path() == "/v1/stats" { &stats } else { &page })
    });
    service.await.expect("a port")
}

/// The seconds that grant 100 waits on a directory that was left in order.
async fn wait(home: &Home, service: &Fake) -> Option<u64> {
    let lock = lock_at(&service.url(), home.clone());
    Takeover::assess(&lock, 100, true, None).await.wait().map(|wait| wait.as_secs())
}

#[tokio::test]
async fn a_takeover_is_clean_only_if_every_condition_holds() {
    let dir = TempDir::new().expect("a directory");
    let home = used_home(&dir);
    let own = history(&[ended(99, home.client_id(), 1, ["1"; 2])]).await;
    assert_eq!(wait(&home, &own).await, None);
    let lock = lock_at(&own.url(), home.clone());
    for (in_order, ttl, seconds) in [(false, None, 40), (true, Some(1), 40), (true, Some(600), 630)]
    {
        let takeover = Takeover::assess(&lock, 100, in_order, ttl.map(Duration::from_secs)).await;
        assert_eq!(takeover.wait(), Some(Duration::from_secs(seconds)), "{in_order} {ttl:?}");
    }
    for (token, by) in [(99, "other"), (98, home.client_id())] {
        assert_eq!(wait(&home, &history(&[ended(token, by, 1, ["1"; 2])]).await).await, OWN_WAIT);
    }
    assert_eq!(wait(&home, &history(&[]).await).await, OWN_WAIT, "its grant is forgotten");
    for cluster in ["two", "\0"] {
        home.set_cluster(cluster).expect("written");
        assert_eq!(wait(&home, &own).await, OWN_WAIT, "{cluster:?}");
    }
    std::fs::remove_file(dir.path().join("cluster")).expect("removed");
    assert_eq!(wait(&home, &own).await, OWN_WAIT, "no cluster on record");
}

#[tokio::test]
async fn a_new_directory_is_clean_only_if_the_service_shows_no_earlier_grant() {
    let dir = TempDir::new().expect("a directory");
    let home = Home::open(dir.path(), "me").expect("a home");
    assert_eq!(wait(&home, &history(&[]).await).await, None);
    assert_eq!(wait(&home, &history(&[ended(9, "other", 1, ["1"; 2])]).await).await, OWN_WAIT);
    let failing = Fake::start(|_| Reply::code(404, Code::NotFound)).await.expect("a port");
    assert_eq!(wait(&home, &failing).await, OWN_WAIT);
}

#[tokio::test]
async fn the_wait_covers_the_longest_times_of_all_unsettled_grants() {
    let dir = TempDir::new().expect("a directory");
    let home = used_home(&dir);
    let short = || ended(99, "other", 1, ["1"; 2]);
    let long = |ago_ms| ended(98, "other", ago_ms, ["60000", "70000"]);
    for (earlier, seconds) in [
        (vec![long(900_000)], 130),
        (vec![short(), long(130_000)], 130),
        (vec![short(), long(130_001)], 40),
        (vec![ended(99, "other", 1, ["-1", "soon"])], 40),
        (vec![ended(99, "other", 1, ["18446744073709551615", "1"])], 86_430),
    ] {
        let service = history(&earlier).await;
        for cluster in ["one", "two"] {
            home.set_cluster(cluster).expect("written");
            assert_eq!(wait(&home, &service).await, Some(seconds), "{cluster} {earlier:?}");
        }
    }
}

/// A service that reports `holder` for the lock and grants every acquire.
async fn lock_service(holder: Option<&str>) -> Fake {
    let holders: Vec<_> = holder
        .iter()
        .map(|holder| {
            json!({
                "client_id": holder, "token": 7, "mode": "exclusive",
                "granted_at": "2026-01-02T03:04:05.678Z", "expires_in_ms": 9_000
            })
        })
        .collect();
    let state = if holders.is_empty() { "free" } else { "held" };
    let lock = json!({
        "resource": "fence-proxy/http://a:80", "state": state, "holders": holders,
        "queue": [], "queue_length": 0, "last_token": 7
    });
    let service = Fake::start(move |asked| match asked.path() {
        "/v1/lock" => Reply::json(200, &lock),
        "/v1/acquire-lock" => Reply::grant(asked, 7, 10_000),
        "/v1/release-lock" => Reply::json(200, &json!({ "released": true })),
        _ => Reply::code(503, Code::NoLeader),
    });
    service.await.expect("a port")
}

/// The ids of the requests for the lock.
fn request_ids(service: &Fake) -> Vec<String> {
    let received = service.received();
    let asked = received.iter().filter(|one| one.path() == "/v1/acquire-lock");
    asked.map(|one| one.json()["request_id"].as_str().unwrap_or_default().to_owned()).collect()
}

#[tokio::test]
async fn the_last_request_is_repeated_only_while_we_hold_the_lock() {
    for (held_by_us, unused) in [(false, false), (false, true), (true, false), (true, true)] {
        let dir = TempDir::new().expect("a directory");
        let home = Home::open(dir.path(), "me").expect("a home");
        let holder = if held_by_us { home.client_id().to_owned() } else { "another".to_owned() };
        let service = lock_service(Some(&holder)).await;
        let (id, ttl) = ("the-last-one".to_owned(), Duration::from_secs(10));
        let last = LastRequest { id: id.clone(), ttl, settle: SETTLE, unused };
        home.set_last_request(&last).expect("written");
        let (_guard, last_ttl) =
            lock_at(&service.url(), home.clone()).begin().await.expect("it is granted");
        // An unused request leaves nothing to wait for.
        let expected = (!unused).then_some(ttl);
        assert_eq!(last_ttl, expected, "{held_by_us} {unused}");
        let asked = request_ids(&service);
        assert_eq!(asked.len(), 1 + usize::from(held_by_us), "{asked:?}");
        assert_eq!(asked.contains(&id), held_by_us, "{asked:?}");
        let present = home.last_request().expect("read").expect("it is there");
        assert!(!present.unused && Some(&present.id) == asked.last());
    }
}

#[tokio::test]
async fn an_unanswered_start_leaves_an_unused_request() {
    let dir = TempDir::new().expect("a directory");
    let home = Home::open(dir.path(), "me").expect("a home");
    let away = Fake::start(|_| Reply::code(503, Code::NoLeader)).await.expect("a port");
    let mut lock = lock_at(&away.url(), home.clone());
    lock.client = lock.client.with_budget(Duration::from_millis(300));
    lock.begin().await.expect_err("nobody leads");
    let left = home.last_request().expect("read").expect("it is there");
    assert!(left.unused);
    let service = lock_service(None).await;
    let (_guard, last_ttl) = lock_at(&service.url(), home).begin().await.expect("it is granted");
    assert_eq!(last_ttl, None);
    assert!(!request_ids(&service).contains(&left.id));
}

#[test]
fn a_directory_without_a_token_goes_to_whatever_upstream_it_is_given() {
    let dir = TempDir::new().expect("a directory");
    let open = || {
        let home = Home::open(dir.path(), "me").expect("a home");
        home.set_lock("fence-proxy/another").expect("written");
        lock_at("http://127.0.0.1:1", home)
    };
    std::fs::write(dir.path().join("fence.redb"), "").expect("written");
    open().home.record_fence_identity().expect("written");
    let new = open();
    new.check_home().expect("nothing is in it");
    assert_eq!(new.home.lock().expect("read").as_ref(), Some(&new.resource));
    new.home.set_last_tenure(7).expect("written");
    drop(new);
    open().check_home().expect_err("the tokens of another upstream");
}
