//! The dashboard's lists page by the API's cursor, and its pages take an exact name exactly.

use std::collections::BTreeSet;

use leasehold_harness::{Client, Server, Value, ask, ask_on, encode, json, with};

use crate::{HOUR_MS, configured, server};

/// Names that trimming, or a careless link, would change.
const ODD: [&str; 6] = ["a ", "a  ", " b", "c\u{a0}", "d+&cursor=%20#", "é.1\u{3000}"];

/// The page at this address, after any redirects.
#[track_caller]
fn open(client: &mut Client, address: &str) -> String {
    let page = client.get(&format!("/ui/{address}"));
    if let Some(next) = page.header("location") {
        return open(client, next);
    }
    assert_eq!(page.status, 200, "{address}: {page}");
    String::from_utf8(page.body).expect("UTF-8")
}

/// The address of the link whose tag or text goes on with `after`.
fn link(page: &str, after: &str) -> Option<String> {
    let (before, _) = page.split_once(&format!("\"{after}"))?;
    Some(before.rsplit_once('"')?.1.replace("&#38;", "&").replace("&amp;", "&"))
}

/// The table rows whose ids begin with `kind`, on this page and on all that Next leads to.
#[track_caller]
fn rows(client: &mut Client, address: &str, kind: &str) -> Vec<String> {
    let (mut all, mut next) = (Vec::new(), Some(address.to_owned()));
    let mut ids = BTreeSet::new();
    while let Some(address) = next {
        let page = open(client, &address);
        let start = format!("<tr id=\"{kind}-");
        let found: Vec<_> = page.split(&start).skip(1).collect();
        assert!(!found.is_empty() || all.is_empty(), "Next leads to no rows: {address}");
        for row in found.iter().filter_map(|rest| rest.split("</tr>").next()) {
            let id = row.split('"').next().map(str::to_owned);
            assert!(ids.insert(id), "{address} repeats {row}");
            all.push(row.to_owned());
        }
        next = link(&page, " rel=\"next\"");
    }
    all
}

/// Follows Next through `page` with several page sizes, and compares its rows with the items of the
/// API's `list`. `key` is the field that an item's row must contain.
#[track_caller]
fn assert_pages(client: &mut Client, [page, kind, list, key]: [&str; 4], filter: &str) {
    let items = client.list(list, 1_000, filter);
    assert!(!items.is_empty(), "the scene has nothing for {list}?{filter}");
    for limit in [1, 4, items.len()] {
        let address = format!("{page}?limit={limit}{filter}");
        let rows = rows(client, &address, kind);
        assert_eq!(rows.len(), items.len(), "{address}");
        for (row, item) in rows.iter().zip(&items) {
            let name = item[key].as_str().map_or_else(|| item[key].to_string(), str::to_owned);
            let is_shown = row.contains(&name) || row.contains(&encode(&name));
            assert!(is_shown, "{address}: no {name} in {row}");
        }
    }
}

fn shared(request: Value) -> Value {
    with(request, json!({"mode": "shared"}))
}

/// Each client takes a share of `resource`, in one batch. Returns their tokens.
fn share(client: &mut Client, resource: &str, names: impl Iterator<Item = String>) -> Vec<u64> {
    let acquire =
        |name: String| shared(with(ask(resource, &name, HOUR_MS), json!({"op": "acquire"})));
    let results = client.batch(&names.map(acquire).collect::<Vec<_>>());
    results.iter().map(|it| it["grant"]["token"].as_u64().expect("a grant")).collect()
}

/// Odd locks of odd clients. The client `twice` has ended grants, and several live grants and waits
/// on each of its locks. Returns the connections of the waiters.
fn crowd(server: &Server) -> Vec<Client> {
    let mut client = server.client();
    let lease = client.open_lease("twice", HOUR_MS);
    for round in 0..3 {
        for name in ODD.map(|name| format!("pool/{name}")) {
            let request = match round {
                1 => ask_on(&name, "twice", &lease),
                _ => ask(&name, "twice", HOUR_MS),
            };
            client.acquire(&shared(request)).token();
        }
    }
    for name in ODD {
        let token = client.acquire(&ask(name, "twice", HOUR_MS)).token();
        client.let_go(name, token);
        client.acquire(&ask(name, name, HOUR_MS)).token();
    }
    client.acquire(&ask("zone/last", "zealot", HOUR_MS)).token();
    let waits = [("pool/a ", 1), ("a ", 1), (" b", 1), ("a ", 2)];
    waits
        .into_iter()
        .map(|(name, length)| server.enqueue(&ask(name, "twice", HOUR_MS), length))
        .collect()
}

#[test]
fn next_gives_each_lock_once_in_every_order_and_with_every_filter() {
    let server = server();
    let (_waiters, mut client) = (crowd(&server), server.client());
    let filters = [
        "",
        "&client_id=twice",
        "&client_id=twice&state=contended",
        "&client_id=twice&state=awaited",
        "&client_id=twice&search=A",
        "&search=A",
        "&prefix=pool/a",
        "&domain=default",
        "&state=contended",
        "&state=held&kind=lock&domain=pool",
    ];
    for filter in filters {
        let sorts = ["name", "waiters", "waiting", "oldest", "newest"];
        for sort in sorts.map(|it| format!("&sort={it}")).into_iter().chain([String::new()]) {
            let list = ["locks", "lock", "locks", "resource"];
            assert_pages(&mut client, list, &format!("{filter}{sort}"));
        }
    }
    assert_pages(&mut client, ["client", "lock", "locks", "resource"], "&client_id=twice");
    assert_eq!(client.list("locks", 1, "&client_id=twice").len(), ODD.len() + 2);
    assert!(open(&mut client, "client?client_id=twice").contains("<dd>18 grants</dd>"));
}

#[test]
fn next_gives_each_client_lease_and_grant_once() {
    let server = server();
    let (_waiters, mut client) = (crowd(&server), server.client());
    for filter in ["", "&search=C", "&client_id=a%20"] {
        assert_pages(&mut client, ["clients", "client", "clients", "client_id"], filter);
    }
    for filter in ["", "&client_id=twice", "&client_id=a%20"] {
        assert_pages(&mut client, ["leases", "lease", "leases", "lease_id"], filter);
    }
    let filters = [
        "",
        "&resource=pool/a%20",
        "&resource=a%20",
        "&prefix=pool/",
        "&client_id=twice",
        "&client_id=twice&prefix=a",
        "&how=released",
        "&how=released&prefix=a",
    ];
    for filter in filters {
        assert_pages(&mut client, ["history", "grant", "grants", "token"], filter);
    }
}

#[test]
fn next_gives_a_grant_once_that_ends_between_two_pages() {
    let server = server();
    let mut client = server.client();
    for (name, filter) in [("a", "resource=a"), ("b", "client_id=b")] {
        let tokens = share(&mut client, name, (0..7).map(|_| name.to_owned()));
        let first = open(&mut client, &format!("history?limit=3&{filter}"));
        // One is on the first page, and one on a later page.
        for token in [tokens[5], tokens[1]] {
            client.let_go(name, token);
        }
        let next = link(&first, " rel=\"next\"").expect("a second page");
        let pages = first + &rows(&mut client, &next, "grant").concat();
        for token in tokens {
            assert_eq!(pages.matches(&format!(">{token}</a>")).count(), 1, "{token}: {pages}");
        }
    }
}

#[test]
fn next_gives_each_domain_and_audit_record_once() {
    let server = server();
    let mut client = server.client();
    for name in ODD {
        let path = format!("/v1/domains?domain={}", encode(name));
        client.call("PUT", &path, &[("If-None-Match", "*")], br#"{"share":4}"#).ok();
    }
    assert_pages(&mut client, ["domains", "settings", "domains", "domain"], "");
    assert_pages(&mut client, ["audit", "record", "audit", "happened_at"], "");
}

#[test]
fn every_sharer_of_a_crowded_lock_can_be_reached_and_released() {
    let server = server();
    let mut client = server.client();
    let tokens = share(&mut client, "config", (0..130).map(|n| format!("reader-{n}")));
    let _writer = server.enqueue(&ask("config", "writer", HOUR_MS), 1);
    for period in ["", "&window_ms=3600000"] {
        let page = open(&mut client, &format!("lock?resource=config{period}"));
        let older = link(&page, ">Older grants").expect("a link to the older grants");
        assert_eq!(rows(&mut client, &older, "grant").len(), tokens.len(), "{older}");
    }
    let release = format!("force-release?resource=config&amp;token={}", tokens[99]);
    for address in ["client?client_id=reader-99", "lock?resource=config&client_id=reader-99"] {
        let page = open(&mut client, address);
        assert!(page.contains(&release), "{address}: {page}");
    }
    for sort in ["", "&sort=name", "&sort=oldest", "&search=con"] {
        let row = rows(&mut client, &format!("locks?client_id=reader-99{sort}"), "lock").concat();
        assert!(row.contains("reader-99") && row.contains(&format!(">{}<", tokens[99])), "{row}");
    }
    let page = open(&mut client, "client?client_id=writer");
    assert!(page.contains(">Waiting<") && !page.contains("Force release"), "{page}");
}

#[test]
fn a_clients_page_begins_with_its_waits_also_for_its_own_lock() {
    let server = server();
    let mut client = server.client();
    client.acquire_all((0..60).map(|n| format!("own/{n}")), "bulk", HOUR_MS);
    client.acquire(&ask("theirs", "other", HOUR_MS)).token();
    let lease = client.open_lease("bulk", HOUR_MS);
    let _waiters = [
        ask("own/0", "other", HOUR_MS),
        ask("own/59", "bulk", HOUR_MS),
        ask_on("theirs", "bulk", &lease),
    ]
    .map(|request| server.enqueue(&request, 1));
    let waits = rows(&mut client, "client?client_id=bulk&limit=200", "wait");
    assert_eq!(waits.len(), 2, "{waits:?}");
    for (row, name) in waits.iter().zip(["own%2F59", "theirs"]) {
        assert_eq!(link(row, ">Why?"), Some(format!("lock?resource={name}&client_id=bulk")));
    }
}

#[test]
fn the_search_opens_exactly_the_name_that_was_typed() {
    let server = server();
    let mut client = server.client();
    for name in ["pay/inv 20", "pay/inv 20 ", "both"] {
        client.acquire(&ask(name, "both", HOUR_MS)).token();
    }
    for n in 0..12 {
        client.acquire(&ask(&format!("eu/{n}"), &format!("eu-sync-{n}"), HOUR_MS)).token();
    }
    let _waiter = server.enqueue(&ask("eu/0", "sync", HOUR_MS), 1);
    for (typed, opened) in [
        ("pay/inv 20", Some("lock?resource=pay%2Finv%2020")),
        ("pay/inv 20 ", Some("lock?resource=pay%2Finv%2020%20")),
        (" eu/1\t", Some("lock?resource=eu%2F1")),
        ("sync", Some("client?client_id=sync")),
        ("eu-sync", None),
        ("both", None),
    ] {
        let answer = client.get(&format!("/ui/search?exact=open&q={}", encode(typed)));
        assert_eq!(answer.header("location"), opened, "{typed:?}");
    }
    let page = open(&mut client, "search?exact=open&q=both");
    assert!(page.contains("<dt>Lock</dt>") && page.contains("<dt>Client</dt>"), "{page}");
}

#[test]
fn the_list_of_locks_keeps_its_order_and_hands_its_filters_to_the_history() {
    let server = server();
    let mut client = server.client();
    let page = open(&mut client, "locks?client_id=a&sort=name");
    assert!(page.contains(r#"<option value="name" selected>Name<"#), "{page}");

    let mut tokens = Vec::new();
    for name in ["pay/invoice", "shop/cart"] {
        tokens.push(client.acquire(&ask(name, "a", HOUR_MS)).token());
        client.let_go(name, tokens[tokens.len() - 1]);
    }
    for filter in ["search=invoice", "domain=pay", "domain=pay&prefix=p", "prefix=p&client_id=a"] {
        let page = open(&mut client, &format!("locks?{filter}"));
        let history = open(&mut client, &link(&page, ">Look in the history").expect("a link"));
        let is_listed = |token| history.contains(&format!("history?token={token}\""));
        assert!(is_listed(tokens[0]) && !is_listed(tokens[1]), "{filter}: {history}");
    }
}

#[test]
fn the_history_says_how_it_read_a_time() {
    let server = server();
    let mut client = server.client();
    // A grant at the very start of a second or minute would not begin within it.
    let (token, granted_at) = loop {
        let token = client.acquire(&ask("job", "a", HOUR_MS)).token();
        let at = client.lock("job")["holders"][0]["granted_at"].take();
        match at.as_str().filter(|at| !at.ends_with(".000Z")) {
            Some(at) => break (token, at.to_owned()),
            None => client.let_go("job", token),
        }
    };
    let (minute, second) = (&granted_at[..16], &granted_at[..19]);
    for (query, words) in [
        (format!("token={token}&at={minute}"), "was valid for a part of that time"),
        (format!("token={token}&at={second}"), "was valid for a part of that time"),
        (format!("token={token}&at={granted_at}"), "was valid</strong>"),
        (format!("token={token}&at=2020-01-01T03:12"), "was not valid"),
        (format!("resource=job&at={minute}"), "Granted later in that minute"),
        (format!("at={minute}"), "Granted later in that minute"),
        (format!("how=expired&at={minute}"), "held at any time since"),
    ] {
        let page = open(&mut client, &format!("history?{query}"));
        assert!(page.contains(words), "{query}: {page}");
    }
}

#[test]
fn the_page_of_a_token_says_that_it_drains_or_was_skipped() {
    let server = configured().flag("--token-floor", 5_000).start();
    let mut client = server.client();
    let token = client.acquire(&ask("job", "a", HOUR_MS)).token();
    assert!(open(&mut client, "history?token=4000").contains("skipped token 4000"));

    let pages =
        [format!("history?token={token}"), format!("force-release?resource=job&token={token}")];
    let drains =
        |client: &mut Client| pages.clone().map(|it| open(client, &it).contains("draining"));
    assert_eq!(drains(&mut client), [false; 2]);
    let order = json!({"resource": "job", "token": token, "reason": "Stuck", "when": "drain"});
    client.post("/v1/lock/force-release", &order).ok();
    assert_eq!(drains(&mut client), [true; 2]);
}
