//! Lists page by page, batches, and the calls of operators: what is sent, and what is read.

use crate::fake;
use leasehold_client::wire::{
    self, BatchResults, ClientSummary, Code, Domain, DomainReset, ForceRelease, ForceReleased,
    ForceWhen, Page, Release, SetDomain, Time,
};
use leasehold_client::{Client, Error, GrantsFilter, LocksFilter, WatchFilter};
use leasehold_client_fake::{Fake, Received, Reply};
use std::time::Duration;

fn targets(fake: &Fake) -> Vec<String> {
    fake.received().into_iter().map(|received| received.target).collect()
}

fn force_release() -> ForceRelease<'static> {
    ForceRelease { resource: "r".into(), token: 34, reason: "stuck".into(), when: ForceWhen::Now }
}

/// Three pages of one client each.
fn page(received: &Received) -> Reply {
    let at: u64 = received.parameter("cursor").map_or(0, |cursor| cursor.parse().expect("ours"));
    let item = ClientSummary {
        address: None,
        metadata: None,
        renewed_at: None,
        client_id: format!("c{at}").into(),
        principal: "p".into(),
        leases: at,
        grants: 0,
        waiting: 0,
    };
    let next_cursor = (at < 2).then(|| (at + 1).to_string().into());
    Reply::json(200, &Page { items: vec![item], next_cursor, total: None })
        .with("Leasehold-Revision", at.to_string())
}

#[tokio::test]
async fn a_list_is_read_page_by_page_to_its_end() {
    let (fake, client) = fake(page).await;
    let all = client.clients().all().await.expect("three pages");
    let names: Vec<_> = all.iter().map(|one| one.client_id.as_ref()).collect();
    assert_eq!(names, ["c0", "c1", "c2"]);
    assert_eq!(targets(&fake), ["/v1/clients", "/v1/clients?cursor=1", "/v1/clients?cursor=2"]);

    let mut pages = client.clients().from_cursor("2");
    let last = pages.next_page().await.expect("a page").expect("the last one");
    assert_eq!((last.items.len(), last.revision.as_deref()), (1, Some("2")));
    assert!(pages.next_page().await.expect("the end").is_none());
}

#[tokio::test]
async fn a_page_that_failed_is_asked_for_again() {
    let mut failed = false;
    let (_fake, client) = fake(move |received| {
        if received.parameter("cursor") == Some("1") && !std::mem::replace(&mut failed, true) {
            return Reply::code(403, Code::Forbidden);
        }
        page(received)
    })
    .await;
    let mut pages = client.clients();
    pages.next_page().await.expect("the first page");
    pages.next_page().await.expect_err("refused once");
    let second = pages.next_page().await.expect("a page").expect("the second one");
    assert_eq!(second.items[0].client_id, "c1");
}

#[tokio::test]
async fn filters_are_parameters() {
    let empty = |_: &Received| {
        Reply::json(200, &Page::<()> { items: vec![], next_cursor: None, total: None })
    };
    let (fake, client) = fake(empty).await;
    let locks = LocksFilter {
        prefix: Some("a b/".into()),
        state: Some("held".into()),
        limit: Some(7),
        stale: true,
        ..LocksFilter::default()
    };
    client.locks(locks).all().await.expect("a page");
    let grants = GrantsFilter { token: Some(34), at: Some(Time(0)), ..GrantsFilter::default() };
    client.grants(grants).all().await.expect("a page");
    assert_eq!(
        targets(&fake),
        [
            "/v1/locks?prefix=a%20b%2F&state=held&limit=7&consistency=stale",
            "/v1/grants?token=34&at=1970-01-01T00%3A00%3A00.000Z",
        ],
    );
}

#[tokio::test]
async fn every_acquire_of_a_batch_has_an_id_and_a_repeat_has_the_same() {
    let mut first = true;
    let (fake, client) = fake(move |_| match std::mem::take(&mut first) {
        true => Reply::code(503, Code::OutcomeUnknown),
        false => Reply::json(200, &BatchResults::new(Vec::new())),
    })
    .await;
    let mut acquire = wire::Acquire::new("r", "c");
    acquire.ttl_ms = Some(10_000);
    let release = Release::new("s", 3);
    let operations = vec![wire::Operation::Acquire(acquire), wire::Operation::Release(release)];
    client.batch(operations).await.expect("the repeat is answered");
    let received = fake.received();
    assert_eq!(received.len(), 2);
    assert_eq!(received[0].body, received[1].body);
    let batch: wire::Batch<'_> = wire::parse(&received[0].body).expect("the service reads it");
    let shaped = batch.operations.into_iter().map(|operation| operation.shaped().expect("legal"));
    let shaped: Vec<_> = shaped.collect();
    let wire::Operation::Acquire(acquire) = &shaped[0] else { panic!("{shaped:?}") };
    assert_eq!(acquire.request_id.as_ref().map(|id| id.len()), Some(23));
    assert!(matches!(&shaped[1], wire::Operation::Release(release) if release.token == 3));
}

#[tokio::test]
async fn operators_say_which_version_and_which_grant_they_mean() {
    let (fake, client) = fake(|received| match received.path() {
        "/v1/domains" => {
            let mut domain = Domain::new("d", "8");
            domain.queue_max = Some(5);
            Reply::json(200, &domain)
        }
        _ => Reply::json(200, &ForceReleased { ended: true, expires_in_ms: 0, overlap: true }),
    })
    .await;
    let mut settings = SetDomain::default();
    settings.queue_max = Some(5);
    let changed = client.set_domain("d/é", &settings, Some("7"), None).await.expect("changed");
    assert_eq!(changed.version, "8");
    let asked = force_release();
    assert!(client.force_release(&asked).await.expect("ended").overlap);

    let received = fake.received();
    assert_eq!(
        (received[0].method.as_str(), received[0].header("if-match")),
        ("PUT", Some("\"7\""))
    );
    assert_eq!(received[0].target, "/v1/domains?domain=d%2F%C3%A9");
    let read: SetDomain = wire::parse(&received[0].body).expect("the service reads it");
    assert_eq!(read, settings);
    let read: ForceRelease<'_> = wire::parse(&received[1].body).expect("the service reads it");
    assert_eq!(read, asked);
}

#[tokio::test]
async fn operators_say_why_they_change_a_domain() {
    let (fake, client) = fake(|received| {
        let domain = Domain::new("d", "8");
        match received.method.as_str() {
            "DELETE" => Reply::json(200, &DomainReset { domain: "d".into(), reset: true }),
            _ => Reply::json(200, &domain),
        }
    })
    .await;
    let settings = SetDomain::default();
    client.set_domain("d", &settings, None, Some("a&b")).await.expect("set");
    client.set_domain("d", &settings, Some("8"), Some("a b")).await.expect("changed");
    client.reset_domain("d", "8", Some("é")).await.expect("reset");
    client.reset_domain("d", "8", None).await.expect("reset");
    assert_eq!(
        targets(&fake),
        [
            "/v1/domains?domain=d&reason=a%26b",
            "/v1/domains?domain=d&reason=a%20b",
            "/v1/domains?domain=d&reason=%C3%A9",
            "/v1/domains?domain=d",
        ],
    );
}

#[tokio::test]
async fn what_an_operator_may_have_done_is_not_done_again() {
    // However the response was lost, a retry would conflict with the first attempt.
    for lost in [|| Reply::Bytes(Vec::new()), || Reply::code(503, Code::OutcomeUnknown)] {
        let mut first = true;
        let (fake, client) = fake(move |_| match std::mem::take(&mut first) {
            true => lost(),
            false => Reply::code(410, Code::GrantEnded),
        })
        .await;
        let asked = force_release();
        let error = client.force_release(&asked).await.expect_err("nobody knows");
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
        assert_eq!(fake.received().len(), 1);
    }
}

#[tokio::test]
async fn an_operator_whose_call_was_surely_not_done_is_heard_again() {
    let mut first = true;
    let (fake, client) = fake(move |_| match std::mem::take(&mut first) {
        true => Reply::code(503, Code::NoLeader),
        false => Reply::json(200, &ForceReleased { ended: true, expires_in_ms: 0, overlap: false }),
    })
    .await;
    let asked = force_release();
    client.force_release(&asked).await.expect("the second attempt");
    assert_eq!(fake.received().len(), 2);
}

#[tokio::test]
async fn why_asks_about_a_request_or_a_client() {
    let why = serde_json::json!({
        "resource": "a/b", "state": "waits", "explanation": "", "ahead": [], "ahead_total": 2,
        "holders": [], "holders_total": 1, "limits": [], "policies": [],
    });
    let (fake, client) = fake(move |_| Reply::json(200, &why)).await;
    assert_eq!(client.why_request("a/b", "x&y").await.expect("a reply").ahead_total, 2);
    client.why("a/b", "w").await.expect("a reply");
    let expected = ["request_id=x%26y", "client_id=w"];
    assert_eq!(targets(&fake), expected.map(|who| format!("/v1/lock/why?resource=a%2Fb&{who}")));
}

#[tokio::test]
async fn the_headers_of_an_application_go_with_calls_and_streams() {
    let (fake, _) = fake(|_| Reply::code(403, Code::Forbidden)).await;
    let builder = Client::builder().server(fake.url()).header("X-Key", "old");
    let builder = builder.header("x-key", "sesame").header("Authorization", "Basic YTpi");
    assert!(!format!("{builder:?}").contains("sesame"));
    let client = builder.build().expect("legal settings");

    client.release("r", 34).await.expect_err("refused");
    client.backup().await.expect_err("refused");
    client.watch(WatchFilter::All, None).next().await.expect("an item").expect_err("refused");

    assert_eq!(targets(&fake), ["/v1/release-lock", "/v1/backup", "/v1/watch"]);
    for request in fake.received() {
        assert_eq!(request.header("x-key"), Some("sesame"));
        assert_eq!(request.header("authorization"), Some("Basic YTpi"));
    }
}

#[test]
fn a_wrong_header_is_refused_without_its_value() {
    let long = "sesame".repeat(3_000);
    for (name, value, why) in [
        ("X-Key: sesame", "x", "header number 1 has no valid name"),
        ("", "sesame", "header number 1 has no valid name"),
        ("X-Key", "sesame\r\nX-Other: 1", "x-key is not one line"),
        ("X-Key", long.as_str(), "the limit is 16384"),
        ("Content-Length", "sesame", "content-length is set by"),
        ("User-Agent", "sesame", "user-agent is set by"),
        ("Leasehold-Timeout-Ms", "sesame", "leasehold-timeout-ms is set by"),
        ("Authorization", "sesame", "authorization is set by"),
    ] {
        let builder = Client::builder().server("http://127.0.0.1:7070").credential("secret");
        let error = builder.header(name, value).build().expect_err(why);
        assert!(matches!(error, Error::Invalid(_)), "{error:?}");
        assert!(error.to_string().contains(why), "{error}");
        assert!(!format!("{error:?}").contains("sesame"), "{error:?}");
    }
}

#[test]
fn a_missing_certificate_file_or_an_unsendable_secret_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let missing = dir.path().join("missing.pem");
    let builder = Client::builder().server("http://127.0.0.1:7070");
    let builder = builder.connect_timeout(Duration::from_secs(60));
    builder.clone().build().expect("legal settings");
    for wrong in [
        builder.clone().ca_file(&missing),
        builder.clone().certificate(&missing, &missing),
        builder.credential("a\nb"),
    ] {
        let built = wrong.build();
        assert!(matches!(built, Err(Error::Invalid(_))), "{built:?}");
    }
}
