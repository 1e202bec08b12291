//! The dashboard's forms, when they are sent twice, sent late or filled in wrongly.

use std::collections::BTreeMap;

use leasehold_harness::process::text;
use leasehold_harness::{Server, Value, json};

use crate::{Files, open_page, sign_in};

/// A page in the browser of an admin.
struct Tab<'a> {
    server: &'a Server,
    cookie: String,
    page: &'a str,
    status: u16,
    html: String,
}

impl<'a> Tab<'a> {
    fn open(server: &'a Server, files: &Files, page: &'a str) -> Self {
        let cookie = sign_in(server, &files.read("admin"));
        let shown = open_page(server, page, &cookie);
        Self { server, cookie, page, status: shown.status, html: text(&shown.body) }
    }

    /// The values that the inputs and selects show, by name.
    fn fields(&self) -> BTreeMap<&str, &str> {
        fn attribute<'t>(tag: &'t str, name: &str) -> Option<&'t str> {
            tag.split_once(&format!(" {name}=\""))?.1.split('"').next()
        }
        let mut fields = BTreeMap::new();
        let mut name = "";
        for tag in self.html.split('<').filter_map(|rest| Some(rest.split_once('>')?.0)) {
            name = attribute(tag, "name").unwrap_or(name);
            if tag.starts_with("input") || tag.ends_with(" selected") {
                fields.insert(name, attribute(tag, "value").unwrap_or_default());
            }
        }
        fields
    }

    /// Types into some fields, and returns the answer. This tab stays as it is.
    fn send(&self, typed: &[(&str, &str)]) -> Self {
        let mut fields = self.fields();
        fields.extend([("reason", "test")].iter().chain(typed).copied());
        let body = Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={value}")));
        let headers =
            [("Cookie", &*self.cookie), ("Content-Type", "application/x-www-form-urlencoded")];
        let path = format!("/ui/{}", self.page);
        let mut browser = self.server.client().bearing(None);
        let shown = browser.call("POST", &path, &headers, body.join("&").as_bytes());
        Self { cookie: self.cookie.clone(), status: shown.status, html: text(&shown.body), ..*self }
    }

    #[track_caller]
    fn says(&self, status: u16, words: &str) {
        assert!(
            self.status == status && self.html.contains(words),
            "{}: {}",
            self.status,
            self.html
        );
    }
}

fn credentials(server: &Server) -> Vec<Value> {
    server.client().get("/v1/credentials").ok()["items"].as_array().expect("a list").clone()
}

#[test]
fn a_form_that_is_sent_twice_creates_one_credential() {
    let files = Files::new();
    let mut server = files.node().start();
    let form = Tab::open(&server, &files, "create-credential");
    let typed = [("principal", "worker")];
    form.send(&typed).says(200, "lhs_");
    let (html, id) = (form.html, credentials(&server)[0]["id"].as_str().expect("an id").to_owned());

    server.stop_and_restart();
    let form = Tab { html, ..Tab::open(&server, &files, "create-credential") };
    form.send(&typed).says(409, &format!("has created the credential {id}"));
    assert_eq!(credentials(&server).len(), 1);

    // A rotation has the same values in a new form, and the Back button leads to the old form.
    Tab::open(&server, &files, "create-credential").send(&typed).says(200, "lhs_");
    form.send(&[("principal", "other")]).says(200, "lhs_");
    assert_eq!(credentials(&server).len(), 3);
}

#[test]
fn an_upload_after_the_end_of_the_session_leads_to_the_sign_in() {
    let files = Files::new();
    let server = files.node().start();
    let form = Tab { cookie: "other=1".to_owned(), ..Tab::open(&server, &files, "upload") };
    let refused = form.send(&[]);
    refused.says(401, r#"<a href="sign-in" target="_blank">"#);
    refused.says(401, "reload it");
}

#[test]
fn a_slip_in_a_form_is_named_by_its_label() {
    let files = Files::new();
    let server = files.node().start();
    let form = Tab::open(&server, &files, "create-credential");
    for (typed, words) in [
        (&[("scopes", ", ,")][..], "“Scope” has only “, ,”, which names no prefix"),
        (&[("scopes", "+")], "which names no prefix"),
        (&[("days", "0")], "“Expires in days” must be from 1 to 36525, and is 0"),
        (&[("days", "days")], "not <code><bdi>days</bdi></code>"),
        (&[("read_scopes", "a/")], "“Also reads” requires “Scope”"),
        (&[("kind", "jwt_subject"), ("subject", "a*")], "“Subject or claims” is"),
        (&[("reason", "")], "“Reason” is required"),
    ] {
        form.send(typed).says(400, words);
    }
    assert!(credentials(&server).is_empty());

    let made = form.send(&[("scopes", "payments, a/ b/, jobs/,"), ("days", "36525")]);
    made.says(200, "<bdi>payments/</bdi></code> covers everything below it");
    made.says(200, "<bdi>a/ b/</bdi></code> is a single scope");
    let created_at = credentials(&server)[0]["created_at"].to_string();
    Tab::open(&server, &files, "access").says(200, &format!("<time datetime={created_at}"));

    let form = Tab::open(&server, &files, "set-domain?domain=pay");
    form.send(&[("queue_max", "0")]).says(400, "“Waiters for one lock” must be from 1");
    form.send(&[("hold_target_ms", "2s")]).says(400, "“Hold target (ms)” must be a whole number");
}

#[test]
fn a_conflict_shows_the_change_of_a_colleague_and_keeps_it() {
    let files = Files::new();
    let server = files.node().start();
    let open = |page| Tab::open(&server, &files, page);
    let settings = || {
        let now = server.client().get("/v1/domains?domain=pay").ok();
        json!([now["share"], now["long_waits"], now["hold_target_ms"], now["queue_max"]])
    };
    open("set-domain?domain=pay").send(&[("hold_target_ms", "900"), ("queue_max", "5")]);

    let (ours, theirs) = (open("set-domain?domain=pay"), open("set-domain?domain=pay"));
    let change = [("share", "7"), ("waits", "long"), ("hold_target_ms", "")];
    // The second of these finds its own change, which is no conflict.
    assert_eq!([theirs.send(&change).status, theirs.send(&change).status], [303, 303]);
    let conflict = ours.send(&[("queue_max", "16")]);
    conflict.says(412, "has changed “Hold target (ms)”, “Share”, “Long waits”, so");
    assert_eq!(settings(), json!([7, true, null, 5]));
    assert_eq!(conflict.send(&[]).status, 303);
    assert_eq!(settings(), json!([7, true, null, 16]));
    open("domain?domain=pay").says(200, "Waiters per lock</dt><dd>At most 16<");

    let late = open("reset-domain?domain=pay");
    open("set-domain?domain=pay").send(&[("share", "8")]);
    let conflict = late.send(&[]);
    conflict.says(412, "Share now</dt><dd>8<");
    assert_eq!([conflict.send(&[]).status, conflict.send(&[]).status], [303, 303]);
    server.client().get("/v1/domains?domain=pay").problem(404, "not_found");
}
