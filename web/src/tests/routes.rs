//! What holds for every route, whatever the API answers and whatever was typed.

use super::fake::{
    ODD_NAMES, Visit, answer, edited, form, get, multipart, problem, sample, unescape, url, visit,
};
use super::values::random_texts;
use crate::message::find;
use crate::pages::{Kind, ROUTES};
use crate::{Request, Response};
use leasehold_wire::api::Code;
use serde_json::{Value, json};

const MARKUP: &str = ODD_NAMES[1];
const REASON: &str = "the \"job\" is <odd>";
/// This address redirects to the Journal.
const FILTER_OF_THE_JOURNAL: &str = "stale-holders";

/// Fields that satisfy every page.
fn fields(name: &str) -> Vec<(&str, &str)> {
    let names = "resource client_id lease_id name policy binding pattern peer_addr role on_failure domain q";
    let numbers = "token id version revision was_version".split(' ').map(|key| (key, "1"));
    names.split(' ').map(|key| (key, name)).chain(numbers).chain([("mode", "shadow")]).collect()
}

fn submit(page: &str, reason: &str) -> Request {
    let mut address = url(page, &fields(MARKUP));
    if page == "bind" {
        address = address.with("role", "validation").with("on_failure", "closed");
    }
    multipart(&address.to_string(), &[("reason", reason)], b"\0asm")
}

/// The forms that change something.
fn actions() -> impl Iterator<Item = &'static str> {
    let forms = ROUTES.iter().filter(|route| route.kind == Kind::Form);
    forms
        .map(|route| route.name)
        .filter(|name| !matches!(*name, "test" | "backtest" | "sign-in" | "sign-out" | "zone"))
}

fn healthy(call: &Request) -> Response {
    sample(call, MARKUP, 0)
}

/// Puts a right-to-left override into the fields that can hold any text.
fn reorder(response: Response) -> Response {
    let mut body = String::from_utf8_lossy(&response.body).into_owned();
    for key in ["resource", "client_id", "domain", "pattern", "target", "summary", "help"] {
        let start = format!("\"{key}\":\"");
        body = body.replace(&start, &format!("{start}\u{202e}"));
    }
    Response { body: body.into(), ..response }
}

fn assert_sound(name: &str, page: &Visit) {
    assert!(page.header("content-security-policy").starts_with("default-src 'none'"), "{name}");
    assert_eq!(page.header("cache-control"), "no-store", "{name}");
    assert!(page.calls.iter().all(|call| find(&call.headers, "leasehold-timeout-ms").is_some()));
    if page.header("content-type").starts_with("text/html") {
        for fault in ["<odd>", "NaN", " style="] {
            assert_eq!(page.body.lines().find(|line| line.contains(fault)), None, "{name}");
        }
        for link in page.links().map(get) {
            let known = ROUTES.iter().any(|route| route.name == link.page())
                || crate::assets::serve(&link).is_some()
                || link.page().starts_with("../");
            assert!(known, "{name} links to {}", link.page());
        }
    }
}

#[test]
fn every_page_shows_any_answer_as_text_and_changes_nothing() {
    for (route, seed) in ROUTES.iter().flat_map(|route| (0..25).map(move |seed| (route, seed))) {
        let mut address = url(route.name, &fields(MARKUP));
        if seed % 2 == 1 && route.kind == Kind::View {
            address = address.with("token", "");
        }
        if seed % 2 == 1 && route.name == "jobs" {
            address = address.with("resource", "");
        }
        let page = visit(get(address), |call| reorder(sample(call, MARKUP, seed)));
        assert_sound(route.name, &page);
        assert!(page.writes().is_empty(), "{}", route.name);
        assert_eq!(page.body.lines().find(|line| line.contains("cannot be read")), None);
        let status = if route.name == FILTER_OF_THE_JOURNAL { 303 } else { 200 };
        // The fake has no OpenAPI document.
        assert!(
            page.status == status || seed > 0 || route.name == "api",
            "{}: {page:?}",
            route.name
        );
        if route.kind != Kind::Export {
            let mut texts = page.body.split('<').filter_map(|rest| rest.split_once('>'));
            assert_eq!(texts.find(|(_, text)| text.contains('\u{202e}')), None, "{}", route.name);
        }
    }
}

#[test]
fn every_page_says_that_the_api_failed() {
    for (response, words) in [
        (problem(503, Code::NoLeader), "It went"),
        (problem(403, Code::Forbidden), "It went"),
        (Response::new(200, "text/html", "<odd>"), "cannot be read"),
    ] {
        for route in ROUTES.iter().filter(|it| it.name != FILTER_OF_THE_JOURNAL) {
            let page = visit(get(url(route.name, &fields(MARKUP))), |_| response.clone());
            assert_sound(route.name, &page);
            let reads_nothing =
                matches!(route.name, "upload" | "create-credential" | "sign-out" | "zone");
            assert!(page.body.contains(words) || reads_nothing, "{}", route.name);
            assert!(
                page.body.contains("As of") && !page.body.contains("Healthy"),
                "{}",
                route.name
            );
        }
    }
}

#[test]
fn no_typed_value_breaks_a_page() {
    let keys = [
        "at",
        "from",
        "to",
        "token",
        "limit",
        "cursor",
        "window_ms",
        "ttl_ms",
        "metadata",
        "mode",
        "name",
    ];
    let mut rng = fastrand::Rng::with_seed(3);
    for (text, route) in random_texts(1_500).zip(ROUTES.iter().cycle()) {
        let address = url(route.name, &fields(MARKUP)).with(keys[rng.usize(..keys.len())], &text);
        let request = match route.kind {
            Kind::Form => form(&address.to_string(), &[("reason", &text)]),
            _ => get(address),
        };
        let page = visit(request, healthy);
        assert_sound(route.name, &page);
        assert_ne!(page.status, 500, "{}: {text:?}", route.name);
    }
}

#[test]
fn an_unknown_outcome_is_said_and_never_repeated() {
    for name in actions() {
        for outcome in [problem(503, Code::OutcomeUnknown), Response::new(200, "text/plain", "{")] {
            for leader_dies in [false, true] {
                let dead = std::cell::Cell::new(false);
                let page = visit(submit(name, REASON), |call| match &*call.method {
                    "GET" if dead.get() => problem(503, Code::NoLeader),
                    "GET" => healthy(call),
                    _ => {
                        dead.set(leader_dies);
                        outcome.clone()
                    }
                });
                assert_sound(name, &page);
                assert_eq!(page.writes().len(), 1, "{name}");
                assert!(
                    page.status >= 500 && page.body.contains("may have taken effect"),
                    "{name}"
                );
                assert!(unescape(&page.body).contains(REASON), "{name} lost what was typed");
            }
        }
    }
}

#[test]
fn an_action_needs_a_reason_and_keeps_it_without_a_leader() {
    for name in actions() {
        let page = visit(submit(name, REASON), |_| problem(503, Code::NoLeader));
        assert!(page.status == 503 && unescape(&page.body).contains(REASON), "{name}");
        // An upload has no effect until it is bound.
        let page = visit(submit(name, " "), healthy);
        assert!(page.status == 400 && page.writes().is_empty() || name == "upload", "{name}");
    }
}

#[test]
fn only_a_form_that_was_not_saved_warns_before_it_is_left() {
    let warns = |request| visit(request, healthy).body.contains(" data-unsaved");
    assert!(warns(form("add-node", &[("id", "four")])) && !warns(get("add-node")));
}

#[test]
fn what_was_typed_survives_an_ended_session() {
    let signed_out = |_: &Request| problem(401, Code::Unauthenticated);
    for name in actions() {
        let page = visit(submit(name, REASON), signed_out);
        assert_sound(name, &page);
        assert!(page.status == 401 && page.writes().is_empty(), "{name}");
        let kept = format!(r#"name="reason" value="{REASON}""#);
        assert!(unescape(&page.body).contains(&kept), "{name}");
        assert_eq!(page.link("sign-in"), "sign-in");
    }
    assert!(!visit(form("sign-in", &[("secret", "lhs_own")]), signed_out).body.contains("lhs_own"));
}

#[test]
fn an_unsent_form_shows_what_was_typed_and_sends_every_field_again() {
    let fields = [("rule-1", "a\r\n  && b"), ("rule-2", ""), ("seen", "1"), ("was_share", "2")];
    let page = visit(form("rules", &fields), |_| problem(401, Code::Unauthenticated));
    let html = unescape(&page.body);
    assert!(html.contains("<pre>a\n  && b</pre>") && html.matches("<dt>").count() == 1, "{html}");
    for (key, value) in fields {
        assert!(html.contains(&format!(r#"name="{key}" value="{value}""#)), "{key}");
    }
}

#[test]
fn an_odd_name_goes_from_the_list_to_its_release_and_back() {
    for name in ODD_NAMES.into_iter().chain([&*"é".repeat(256)]) {
        let api = |call: &Request| sample(call, name, 0);
        let lock = visit(get("locks"), api).link("lock?");
        let release = visit(get(&lock), api).link("force-release?");
        let released = answer(&json!({"ended": true, "expires_in_ms": 0, "overlap": true}));
        let done = visit(form(&release, &[("reason", REASON)]), |_| released.clone());
        let sent: Value = serde_json::from_slice(&done.writes()[0].body).expect("JSON");
        assert_eq!(
            json!([sent["resource"], sent["token"], sent["reason"]]),
            json!([name, 1, REASON])
        );
        assert_eq!((done.status, done.header("location")), (303, &*(lock + "&done=released")));
    }
}

#[test]
fn a_confirmed_revocation_says_that_it_is_meant_now() {
    let done = visit(submit("revoke", REASON), healthy);
    assert!(done.writes()[0].query.ends_with("&now=true"));
}

#[test]
fn a_removed_node_does_not_redirect_to_itself() {
    let api =
        |call: &Request| if call.method == "GET" { healthy(call) } else { answer(&json!({})) };
    let remove = |address| visit(form(address, &[("reason", REASON)]), api);
    let own = remove("remove-node?id=1");
    assert!(own.status == 200 && own.body.contains("Node 1 removed"));
    assert_eq!(remove("remove-node?id=2").header("location"), "cluster?done=removed");
}

#[test]
fn a_removal_that_is_sent_twice_says_that_its_object_is_gone() {
    let api = |call: &Request| {
        if call.method == "GET" { healthy(call) } else { problem(404, Code::NotFound) }
    };
    for (address, next) in [
        ("revoke-credential?id=a", "access?done=credential-gone"),
        ("remove-node?id=2", "cluster?done=node-gone"),
        ("revoke?lease_id=a", "leases?done=lease-gone"),
    ] {
        assert_eq!(visit(form(address, &[("reason", REASON)]), api).header("location"), next);
    }
}

#[test]
fn a_transfer_that_is_sent_twice_moves_the_leadership_once() {
    let led_by = |leader: u64| {
        move |call: &Request| {
            let mut body: Value = serde_json::from_slice(&healthy(call).body).expect("JSON");
            body["leader"] = leader.into();
            if call.path == "/v1/cluster" {
                body["nodes"][0]["role"] = "follower".into();
            }
            answer(&body)
        }
    };
    assert!(visit(get("transfer"), led_by(1)).body.contains(r#"name="leader" value="1""#));
    let send = |api| visit(form("transfer", &[("leader", "1"), ("reason", REASON)]), api);
    assert_eq!(send(led_by(1)).writes().len(), 1);
    let again = send(led_by(2));
    assert!(again.writes().is_empty() && again.body.contains("Node 1 no longer leads"));
}

#[test]
fn a_missing_leader_gets_one_box() {
    let api = |call: &Request| match &*call.path {
        "/v1/stats" | "/v1/cluster" => {
            let mut body: Value = serde_json::from_slice(&healthy(call).body).expect("JSON");
            body["leader"] = Value::Null;
            answer(&body)
        }
        _ => problem(503, Code::NoLeader),
    };
    for name in ["", "history", "policies"] {
        assert_eq!(visit(get(name), api).body.matches(">No leader<").count(), 1, "{name}");
    }
}

#[test]
fn a_link_cannot_write_a_notice() {
    assert!(visit(get("leases?done=revoked"), healthy).body.contains("Lease revoked."));
    assert_eq!(visit(get("leases?done=Pay"), healthy).body, visit(get("leases"), healthy).body);
}

#[test]
fn without_a_leader_a_list_shows_the_copy_and_says_so() {
    let follower = |call: &Request| match call.query.contains("consistency=stale") {
        true => sample(call, "ledger", 0),
        false => problem(503, Code::NoLeader),
    };
    for name in ["locks", "lock?resource=a", "jobs", "leases", "clients"] {
        let page = visit(get(name), follower);
        assert!(page.body.contains("ledger") && page.body.contains("out of date"), "{name}");
        assert!(!visit(get(name), healthy).body.contains("out of date"), "{name}");
    }
    assert_eq!(visit(get("locks.csv"), follower).status, 503, "a file has no banner");
}

#[test]
fn without_a_leader_only_reads_from_the_leader_are_hurried() {
    let leaderless = |call: &Request| {
        let mut body: Value = serde_json::from_slice(&healthy(call).body).expect("JSON");
        body["leader"] = Value::Null;
        answer(&body)
    };
    let mut calls = visit(get(""), leaderless).calls;
    calls.retain(|call| find(&call.headers, "leasehold-timeout-ms") == Some("250"));
    assert_eq!(calls.iter().map(|call| &call.path).collect::<Vec<_>>(), ["/v1/locks"; 2]);
}

/// Has `total` locks, and gives at most `size` at a time.
fn paged(total: usize, size: usize) -> impl Fn(&Request) -> Response {
    move |call| {
        let query = crate::input::decode(call.query.as_bytes()).expect("a query");
        let from = find(&query, "cursor").map_or(0, |at| at.parse().expect("a cursor"));
        let to = total.min(from + size);
        let lock = json!({
            "resource": "a", "state": "free", "holders": [], "holders_total": 0, "queue_length": 1,
        });
        let next = (to < total).then(|| to.to_string());
        answer(&json!({"items": vec![lock; to - from], "next_cursor": next}))
    }
}

#[test]
fn the_pager_keeps_the_filters() {
    let page = visit(get("locks?prefix=a%26&cursor=2&done=released"), paged(5, 2));
    for rest in ["", "&cursor=4", "&limit=200"] {
        assert!(page.links().any(|link| link == format!("locks?prefix=a%26{rest}")), "{rest}");
    }
}

#[test]
fn an_export_is_whole_or_refused() {
    let export = |total, size| visit(get("locks.csv"), paged(total, size));
    assert_eq!(export(10_000, 1_000).body.lines().count(), 10_001);
    let workbook = visit(get("locks.xlsx"), paged(10_001, 1_000));
    for refused in [export(10_001, 1_000), export(1, 0), workbook] {
        assert!(refused.status == 422 && refused.body.contains("limit of 10,000"));
    }
}

#[test]
fn a_wrong_address_leads_back() {
    assert_eq!(visit(get("nothing"), healthy).status, 404);
    assert_eq!(visit(get("locks/?prefix=a"), healthy).header("location"), "../locks?prefix=a");
    let page = visit(form("locks", &[]), healthy);
    assert_eq!((page.status, page.header("allow")), (405, "GET, HEAD"));
}

#[test]
fn only_the_assets_of_this_build_are_cached() {
    let style = visit(get(""), healthy).link("style.css");
    assert!(visit(get(style), healthy).header("cache-control").contains("immutable"));
    assert_eq!(visit(get("style.css?v=0"), healthy).header("cache-control"), "no-cache");
}

#[test]
fn the_cluster_page_shows_a_limit_of_bytes_with_its_unit() {
    let html = |limit| visit(get("cluster"), |call| sample(call, limit, 0)).body;
    let cells = r#"<td class="num">1 B</td><td class="num">1 B</td>"#;
    assert!(html("memory_max_bytes").contains(cells));
    assert!(!html("grants_max").contains(cells));
}

#[test]
fn the_credentials_are_sorted_by_principal_across_pages() {
    let api = edited(healthy, "/v1/credentials", |page| {
        let named = ["cleo", "ana", "bob"].map(|principal| {
            let mut credential = page["items"][0].clone();
            credential["principal"] = json!(principal);
            credential
        });
        page["items"] = json!(named);
    });
    let first = visit(get("access?limit=2"), &api);
    let [ana, bob, cleo] = [">ana<", ">bob<", ">cleo<"].map(|name| first.body.find(name));
    assert!(ana.is_some() && ana < bob && cleo.is_none());
    let second = visit(get(first.link("access?limit=2&cursor=")), &api).body;
    assert!(second.contains(">cleo<") && !second.contains(">bob<"));
}

#[test]
fn the_first_command_has_the_scheme_and_the_credential_and_is_not_for_a_viewer() {
    let command =
        r#"-H "Authorization: Bearer $LEASEHOLD_CREDENTIAL" https://locks:7070/acquire-lock"#;
    for role in ["admin", "viewer"] {
        let api = edited(healthy, "/v1/stats", |stats| {
            (stats["clients"], stats["usage"][0]["used"]) = (json!(0), json!(0));
            stats["usage"][0]["name"] = json!("history_max");
        });
        let api = edited(api, "/v1/whoami", |caller| caller["role"] = json!(role));
        let headers = [("host", "locks:7070"), ("x-forwarded-proto", "https")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let page = visit(Request { headers, ..get("") }, api);
        assert_eq!(page.body.contains(command), role == "admin");
    }
}

#[test]
fn no_transfer_is_offered_without_a_leader() {
    for leader in [json!(1), Value::Null] {
        let api = edited(healthy, "/v1/cluster", |cluster| {
            cluster["leader"] = leader.clone();
            cluster["nodes"][0]["role"] = json!("follower");
        });
        let page = visit(get("transfer"), api).body;
        let offers = ["Requests pause", "leadership</button>"].map(|it| page.contains(it));
        assert_eq!(offers, [!leader.is_null(); 2]);
    }
}

#[test]
fn a_new_node_gets_the_secrets_if_the_cluster_has_a_key() {
    for (key, is_needed) in [("cc1066cc", true), ("none", false)] {
        let api = edited(healthy, "/v1/cluster", |cluster| {
            let member = json!({"id": 1, "auth": "required", "cluster_keys": [key]});
            cluster["access"] = json!({"closed": true, "members": [member]});
        });
        assert_eq!(visit(get("add-node"), api).body.contains("--secrets-dir"), is_needed);
    }
}
