//! The dashboard's cookies.

use leasehold_harness::process::text;
use leasehold_harness::{Response, Server, ask, eventually, leasehold_bin};

use crate::{Credential, Files, HOUR_MS, sign_in};

const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

fn open(server: &Server, cookie: &str, path: &str) -> Response {
    server.client().bearing(None).call(
        "GET",
        path,
        &[("Cookie", &format!("other=1; {cookie}"))],
        b"",
    )
}

#[test]
fn a_cookie_works_on_every_node_until_the_sign_out_and_cannot_be_forged() {
    let files = Files::new();
    let cluster = files.nodes().flag("--cluster-name", "<prod>").start(3);
    let [one, two, three] = [1, 2, 3].map(|id| cluster.node(id));
    let [viewer, admin] = ["viewer", "admin"].map(|role| Credential::of(one, role, role, ""));
    let cookie = sign_in(one, &viewer.secret);
    let page = open(two, &cookie, "/ui/locks");
    assert!(page.status == 200 && text(&page.body).contains("&#60;prod&#62;"), "{page}");
    open(two, &cookie, "/v1/locks").problem(401, "unauthenticated");

    let (signed, _) = cookie.rsplit_once('.').expect("a tag");
    let foreign = sign_in(&files.node().start(), &files.read("admin"));
    let foreign = format!(
        "{}={}",
        &cookie[..cookie.find('=').expect("a name")],
        foreign.split_once('=').expect("a value").1
    );
    for forged in [
        cookie.replace(&viewer.id, &admin.id),
        format!("{signed}."),
        format!("{signed}.{}", "0".repeat(64)),
        foreign,
    ] {
        assert_eq!(open(two, &forged, "/ui/locks").status, 401, "{forged}");
    }

    let out = three.client().bearing(None).call(
        "POST",
        "/ui/sign-out",
        &[FORM, ("Cookie", &cookie)],
        b"",
    );
    assert!(out.header("set-cookie").is_some_and(|it| it.contains("Max-Age=0")), "{out}");
    assert_eq!(
        [one, two, three].map(|node| open(node, &cookie, "/ui/locks").status),
        [401; 3],
        "a replay"
    );
    let again = sign_in(two, &viewer.secret);
    assert_eq!(open(one, &again, "/ui/locks").status, 200);
    viewer.revoke(one);
    assert_eq!(open(three, &again, "/ui/locks").status, 401);
}

#[test]
fn a_stranger_learns_no_address_of_another_node() {
    let files = Files::new();
    let cluster = files.nodes().start(3);
    let (leader, other) = (cluster.node(cluster.leader()), cluster.node(cluster.follower()).url());
    let cookie = sign_in(leader, &files.read("admin"));
    eventually("an admin sees it", || text(&open(leader, &cookie, "/ui/").body).contains(&other));
    assert!(!text(&open(leader, "a=b", "/ui/sign-in").body).contains(&other));
}

#[test]
fn a_form_of_another_site_does_nothing_and_a_sign_in_leads_only_to_our_pages() {
    let files = Files::new();
    let server = files.node().start();
    let (cookie, mut browser) =
        (sign_in(&server, &files.read("admin")), server.client().bearing(None));
    Credential::of(&server, "viewer", "ready", "");
    let token = server.client().acquire(&ask("a", "w", HOUR_MS)).token();
    let (path, form) =
        (format!("/ui/force-release?resource=a&token={token}"), b"reason=r&when=now");
    for foreign in [("Origin", "https://evil.example"), ("Sec-Fetch-Site", "same-site")] {
        assert_eq!(
            browser.call("POST", &path, &[FORM, ("Cookie", &cookie), foreign], form).status,
            403
        );
    }
    assert_eq!(server.client().holders("a"), [token]);

    for (next, location) in [
        ("lock%3Fresource%3Da", "lock?resource=a"),
        ("//evil.example%3F", "./"),
        ("https://evil.example", "./"),
    ] {
        let form = format!("secret={}&next={next}", files.read("admin"));
        let headers = [FORM, ("Origin", "https://localhost")];
        let answer = browser.call("POST", "/ui/sign-in", &headers, form.as_bytes());
        assert_eq!(answer.header("location"), Some(location));
        assert!(
            answer
                .header("set-cookie")
                .is_some_and(|it| it.ends_with("; HttpOnly; SameSite=Lax; Secure"))
        );
    }
    let wrong = browser.call("POST", "/ui/sign-in", &[FORM], b"secret=lhs_mistyped");
    assert!(wrong.status == 401 && !text(&wrong.body).contains("lhs_mistyped"), "{wrong}");
    assert!(browser.call("GET", "/ui/", &[("Authorization", "Bearer guess")], b"").status == 401);
    assert_eq!(
        server
            .client()
            .get("/metrics")
            .total("leasehold_access_denied_total", &[("reason", "unknown")]),
        2
    );
}

#[test]
fn a_session_ends_when_it_is_idle_and_at_its_latest() {
    let files = Files::new();
    // A page that refreshes itself gets no new cookie, and one that is clicked gets one in vain.
    for (flag, header, is_renewed) in
        [("--session-idle-ms", "Leasehold-Refresh", false), ("--session-max-ms", "X-Click", true)]
    {
        let server = files.node().flag(flag, 3_000).start();
        let mut cookie = sign_in(&server, &files.read("admin"));
        eventually("the session ends", || {
            let page = server.client().bearing(None).call(
                "GET",
                "/ui/locks",
                &[("Cookie", &cookie), (header, "1")],
                b"",
            );
            let new = page.header("set-cookie").and_then(|it| it.split(';').next());
            assert!(page.status == 401 || new.is_some() == is_renewed, "{page}");
            cookie = new.unwrap_or(&cookie).to_owned();
            page.status == 401
        });
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn a_node_says_that_it_is_open_unless_it_listens_on_loopback() {
    for (listen, is_open) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
        let program = leasehold_bin();
        // A namespace of its own keeps other machines away from the wildcard address.
        let script = format!(
            "ip link set lo up; {program} serve --insecure --data-dir data --listen {} > out 2>&1 & \
             {program} cluster status > /dev/null; {program} exec --resource a -- true; {program} attention; \
             curl -s http://127.0.0.1:7070/ui/locks; kill $!; wait; cat out",
            listen.replace(":0", ":7070")
        );
        let files = Files::new();
        files.write("script", script);
        let said = text(&files.run("unshare", "--net --map-root-user sh script").stdout);
        assert!(said.contains("listening on"), "{said}");
        assert_eq!(
            said.matches("This node allows anonymous access").count(),
            if is_open { 2 } else { 0 },
            "{said}"
        );
    }
}
