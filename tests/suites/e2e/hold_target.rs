//! The hold target: the setting, whom the limit refuses, and what an operator sees of it.

use leasehold_harness::process::{client_of, text};
use leasehold_harness::{
    Client, Response, Server, Value, ask, eventually, json, leasehold_bin, with,
};

use crate::{HOUR_MS, server};

const DOMAIN: &str = "/v1/domains?domain=pay";

fn put(client: &mut Client, body: &Value) -> Response {
    let condition = if client.get(DOMAIN).status == 404 { "If-None-Match" } else { "If-Match" };
    client.call("PUT", DOMAIN, &[(condition, "*")], body.to_string().as_bytes())
}

/// A domain whose holders never release.
struct Frozen {
    client: Client,
    asked: u64,
    /// The newest request that was granted, and its token.
    granted: (Value, u64),
}

impl Frozen {
    fn new(server: &Server) -> Self {
        put(&mut server.client(), &json!({"hold_target_ms": 800})).ok();
        Self::without_setting(server)
    }

    fn without_setting(server: &Server) -> Self {
        Self { client: server.client(), asked: 0, granted: (Value::Null, 0) }
    }

    /// Asks for a lock that nobody has asked for.
    fn ask(&mut self, more: &Value) -> Response {
        self.asked += 1;
        let name = format!("pay/{}", self.asked);
        let request =
            with(ask(&name, "shop", HOUR_MS), json!({"request_id": self.asked.to_string()}));
        let request = with(request, more.clone());
        let answer = self.client.acquire(&request);
        if answer.status == 200 {
            self.granted = (request, answer.token());
        }
        answer
    }

    /// Takes locks until one is refused. Old holders are written off, so a place opens now and then.
    fn refusal(&mut self, more: &Value) -> Value {
        let mut refusal = Value::Null;
        eventually("an acquire is refused", || {
            let answer = self.ask(more);
            if answer.status != 200 {
                refusal = answer.problem(429, "shed");
            }
            answer.status != 200
        });
        assert_eq!((&refusal["reason"], &refusal["domain"]), (&json!("holders"), &json!("pay")));
        refusal
    }
}

#[test]
fn a_put_that_omits_the_target_keeps_it_and_zero_removes_it() {
    let mut server = server();
    let mut client = server.client();
    for wrong in [49, 3_600_001] {
        let problem = put(&mut client, &json!({"hold_target_ms": wrong})).problem_of_any_kind();
        assert_eq!(
            (&problem["status"], &problem["field"]),
            (&json!(400), &json!("hold_target_ms"))
        );
    }
    assert_eq!(put(&mut client, &json!({"hold_target_ms": 2_500})).ok()["hold_target_ms"], 2_500);
    assert_eq!(put(&mut client, &json!({"share": 2})).ok()["hold_target_ms"], 2_500);

    server.kill9();
    server.restart();
    let mut client = server.client();
    assert_eq!(client.get(DOMAIN).ok()["hold_target_ms"], 2_500);
    assert_eq!(put(&mut client, &json!({"hold_target_ms": 0})).ok()["hold_target_ms"], Value::Null);
}

#[test]
fn the_command_sets_keeps_and_removes_the_target() {
    let server = server();
    for (flags, has_target) in
        [("--hold-target 2500ms", true), ("--share 3", true), ("--hold-target 0", false)]
    {
        let mut set = client_of(leasehold_bin(), &server);
        let output =
            set.args(["domains", "set", "pay"]).args(flags.split(' ')).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            text(&output.stdout).contains("a hold target of 2.5s"),
            has_target,
            "{output:?}"
        );
    }
}

#[test]
fn only_a_caller_with_a_short_wait_gets_no_delay_to_retry_after() {
    let server = server();
    let mut frozen = Frozen::without_setting(&server);
    // The job comes first, or it would yield to the handlers.
    for (more, has_delay) in [
        (json!({"wait_ms": 6_451, "hold_target_ms": 400}), true),
        // This job would come back as a handler.
        (json!({"wait_ms": 6_450, "hold_target_ms": 400}), false),
        (json!({"hold_target_ms": 400}), true),
        (json!({"wait_ms": 5_000, "hold_target_ms": 400}), false),
        (json!({"wait_ms": 5_000, "hold_target_ms": 401, "shed_early": true}), true),
    ] {
        let refusal = frozen.refusal(&more);
        assert_eq!(refusal["retry_after_ms"].is_number(), has_delay, "{more}: {refusal}");
        assert_eq!(refusal["max"], 2);
    }
}

#[test]
fn a_target_out_of_range_is_named_also_in_a_batch() {
    let server = server();
    let mut client = server.client();
    for wrong in [0, 49, 3_600_001] {
        let request = with(ask("pay/1", "shop", HOUR_MS), json!({"hold_target_ms": wrong}));
        let problem = client.acquire(&request).problem_of_any_kind();
        assert_eq!(
            (&problem["status"], &problem["field"]),
            (&json!(400), &json!("hold_target_ms"))
        );
        let batch = json!({"operations": [with(request, json!({"op": "acquire"}))]});
        let problem = client.post("/v1/batch", &batch).problem_of_any_kind();
        assert_eq!(problem["field"], "operations[0].hold_target_ms");
    }
    assert_eq!(client.lock("pay/1")["state"], "free");
}

#[test]
fn a_slow_batch_shuts_out_no_handler_whether_it_waits_longer_or_not_at_all() {
    let server = server();
    let mut batch = Frozen::new(&server);
    let mut handler = server.client();
    for wait_ms in [60_000, 0] {
        batch.refusal(&json!({"wait_ms": wait_ms}));
        // Its own target keeps this handler's holds in time on a busy machine, too.
        let target = if wait_ms == 0 { json!({}) } else { json!({"hold_target_ms": HOUR_MS}) };
        let payment =
            with(with(ask("pay/own", "till", HOUR_MS), json!({"wait_ms": 2_000})), target);
        let token = handler.acquire(&payment).token();
        handler.let_go("pay/own", token);
    }
}

#[test]
fn jobs_yield_to_limited_handlers_and_are_told_to_come_back() {
    let server = server();
    let mut frozen = Frozen::without_setting(&server);
    let mut answer = Value::Null;
    eventually("a job is refused", || {
        frozen.refusal(&json!({"wait_ms": 2_000, "hold_target_ms": 800}));
        answer = frozen.ask(&json!({"wait_ms": 60_000})).json();
        answer["code"] == "shed"
    });
    assert!(answer["max"] == 1 && answer["retry_after_ms"].is_number(), "{answer}");
    assert!(answer["detail"].as_str().is_some_and(|it| it.contains("handlers")), "{answer}");
    eventually("the concern and the page say so", || {
        frozen.refusal(&json!({"wait_ms": 2_000, "hold_target_ms": 800}));
        let shown = ["/v1/attention", "/ui/domain?domain=pay"].map(|it| frozen.client.get(it));
        shown.iter().all(|it| text(&it.body).contains("yield to them"))
    });
}

#[test]
fn a_stall_delays_a_caller_that_can_wait_and_that_counts_as_no_refusal() {
    let server = server();
    let mut frozen = Frozen::without_setting(&server);
    let handler = json!({"wait_ms": 2_000, "hold_target_ms": 8_000});
    for nth in 0..20 {
        let token = frozen.ask(&handler).token();
        if nth < 15 {
            frozen.client.let_go(&format!("pay/{}", frozen.asked), token);
        }
    }
    // Asking would add releases or holders, and so hide the stall. A request on a lease that does
    // not exist is judged all the same, and gets no lock.
    let probe = json!({"resource": "pay/probe", "client_id": "shop", "lease_id": "1".repeat(32)});
    let probe = with(probe, handler.clone());
    let mut delay = Value::Null;
    eventually("a caller is delayed", || {
        delay = frozen.client.acquire(&probe).json();
        delay["code"] == "shed"
    });
    assert_eq!(delay["reason"], "holders_stalled", "{delay}");
    assert!(delay["retry_after_ms"].as_u64().is_some_and(|ms| ms <= 250), "{delay}");
    frozen.ask(&with(handler, json!({"wait_ms": 699}))).token();

    let metrics = frozen.client.get("/metrics");
    let requests =
        |outcome| metrics.total("leasehold_http_requests_total", &[("outcome", outcome)]);
    assert_eq!((requests("delayed"), requests("shed")), (1, 0));
    assert_eq!(frozen.client.concern("holders_slow"), None);
}

#[test]
fn a_lock_without_a_target_does_not_admit_its_holder_to_one_with_a_target() {
    let server = server();
    let mut frozen = Frozen::without_setting(&server);
    let mut outer = server.client();
    let mut round = 0;
    eventually("the inner lock is refused", || {
        round += 1;
        let name = format!("pay/outer{round}");
        let token = outer.acquire(&ask(&name, "shop", HOUR_MS)).token();
        let holding = json!([{"resource": name, "token": token}]);
        frozen.ask(&json!({"hold_target_ms": 400, "holding": holding})).status == 429
    });
}

#[test]
fn whoever_adds_no_load_is_served_while_the_domain_is_limited() {
    let server = server();
    let mut frozen = Frozen::new(&server);
    let mut other = server.client();
    let none = json!({});

    frozen.refusal(&none);
    frozen.ask(&json!({"metadata": {"leasehold.election": "true"}})).token();
    frozen.refusal(&none);
    other.acquire(&ask("reports/1", "shop", HOUR_MS)).token();

    frozen.refusal(&none);
    let (request, token) = frozen.granted.clone();
    let name = request["resource"].as_str().expect("a name");
    assert_eq!(other.acquire(&request).token(), token);
    other.renew(name, token).ok();
    other.begin_acquire(&with(ask(name, "waiter", HOUR_MS), json!({"wait_ms": 20_000})));
    eventually("it waits", || frozen.client.queue_length(name) == 1);
    frozen.refusal(&none);
    frozen.client.let_go(name, token);
    assert!(other.finish().token() > token);
}

#[test]
fn a_reader_behind_a_waiting_writer_joins_the_queue_of_a_limited_domain() {
    let server = server();
    let mut frozen = Frozen::new(&server);
    let request = |client, mode| {
        with(ask("pay/x", client, HOUR_MS), json!({"mode": mode, "wait_ms": 20_000}))
    };
    let [mut first, mut writer, mut second] = [(); 3].map(|()| server.client());
    first.acquire(&request("first", "shared")).token();
    writer.begin_acquire(&request("writer", "exclusive"));
    eventually("the writer waits", || first.queue_length("pay/x") == 1);
    frozen.refusal(&json!({"wait_ms": 20_000}));
    second.begin_acquire(&request("second", "shared"));
    eventually("the second reader waits", || first.queue_length("pay/x") == 2);
}

#[test]
fn only_a_counted_lock_of_the_domain_admits_its_holder_to_another() {
    let server = server();
    let mut frozen = Frozen::new(&server);
    let holding = |name: &str, token| json!({"holding": [{"resource": name, "token": token}]});
    let elsewhere = frozen.client.acquire(&ask("reports/1", "shop", HOUR_MS)).token();
    let elected = frozen.ask(&json!({"metadata": {"leasehold.election": "true"}})).token();
    frozen.refusal(&holding("reports/1", elsewhere));
    frozen.refusal(&holding("pay/1", elected));

    // A hand-over is never refused, and so brings a new grant into the full domain.
    let mut waiter = server.client();
    waiter.begin_acquire(&with(ask("pay/1", "job", HOUR_MS), json!({"wait_ms": 20_000})));
    eventually("it waits", || frozen.client.queue_length("pay/1") == 1);
    frozen.client.let_go("pay/1", elected);
    let first = waiter.finish().token();
    for second in ["pay/a", "pay/b", "pay/c"] {
        waiter.acquire(&with(ask(second, "job", HOUR_MS), holding("pay/1", first))).token();
    }
    let acquire = |name| with(ask(name, "job", HOUR_MS), json!({"op": "acquire"}));
    let batch = [acquire("pay/d"), with(acquire("pay/e"), holding("pay/1", first))];
    let results = waiter.batch(&batch);
    assert!(results.iter().all(|result| result["status"] == 200), "{results:?}");
}

#[test]
fn an_ordered_batch_gets_all_locks_of_a_kind_or_none() {
    let server = server();
    let mut frozen = Frozen::without_setting(&server);
    let mut seen = [false; 2];
    let mut round = 0;
    eventually("one batch is admitted, and one is refused", || {
        round += 1;
        let names = ["pay/a", "pay/b", "reports/a", "pay/c", "pay/d"];
        let acquire = |name: &str| {
            let target_ms = if name.starts_with("pay/") { 800 } else { HOUR_MS };
            let more = json!({"op": "acquire", "hold_target_ms": target_ms});
            with(ask(&format!("{name}{round}"), "shop", HOUR_MS), more)
        };
        let results = frozen.client.batch(&names.map(acquire));
        let is_refused = results[0]["status"] == 429;
        for (name, result) in names.iter().zip(&results) {
            assert_eq!(
                result["status"] == 429,
                is_refused && name.starts_with("pay/"),
                "{results:?}"
            );
        }
        seen[usize::from(is_refused)] = true;
        seen == [true; 2]
    });
}

#[test]
fn an_operator_sees_the_slow_resource_blamed_and_the_limit_lift_by_itself() {
    let server = server();
    let mut frozen = Frozen::new(&server);
    let mut operator = server.client();
    (0..120).for_each(|_| drop(frozen.refusal(&json!({}))));

    let kind = [("domain", "pay"), ("hold_target_ms", "800"), ("wait", "none")];
    eventually("all of them tell of the limit", || {
        frozen.refusal(&json!({}));
        let why = operator.get("/v1/lock/why?resource=pay/free&client_id=shop").ok();
        let metrics = operator.get("/metrics");
        let of_domain = |name| metrics.total(name, &[("domain", "pay")]);
        let figures = operator.get("/v1/performance?domain=pay&window_ms=10000").ok();
        let states = operator.get("/v1/domain-states").ok();
        why["state"] == "would_be_refused"
            && states["items"][0]["domain"] == "pay"
            && states["items"][0]["holders_limit"] == 2
            && why["explanation"].as_str().is_some_and(|it| it.contains("admits only 2 holders"))
            && of_domain("leasehold_domain_holders_limit") == 2
            && of_domain("leasehold_domain_holders") > 2
            && metrics.total("leasehold_kind_holders_limit", &kind) == 2
            && text(&operator.get("/ui/domain?domain=pay").body)
                .contains("Target of 800 ms, no wait")
            && text(&operator.get("/ui/domains").body).contains("Slow resource")
            && figures["domains"][0]["holders_limit"] == 2
            && operator.concern("holders_slow").is_some_and(|it| it["about"]["domain"] == "pay")
    });
    assert_eq!([operator.concern("shedding"), operator.concern("always_shed")], [None, None]);
    // The journal lists a concern only if it has lasted for some seconds.
    eventually("the journal has the concern and the refusals", || {
        frozen.refusal(&json!({}));
        let journal = operator.get("/v1/journal?domain=pay").ok();
        let entries = journal["entries"].as_array().expect("a list");
        ["holders", "holders_slow"]
            .iter()
            .all(|it| entries.iter().any(|entry| entry["reason"] == *it))
    });

    eventually("the limit lifts", || operator.concern("holders_slow").is_none());
    for _ in 0..20 {
        frozen.ask(&json!({})).token();
    }
}

#[test]
fn every_domain_has_hold_times_and_holders_without_elections_and_through_a_restart() {
    let mut server = server();
    let mut client = server.client();
    let candidacy = json!({"metadata": {"leasehold.election": "true"}});
    for (name, more) in [("pay/1", json!({})), ("pay/leader", candidacy)] {
        let request = with(ask(name, "shop", HOUR_MS), more);
        let token = client.acquire(&request).token();
        client.let_go(name, token);
        client.acquire(&request).token();
    }
    let of_domain =
        |client: &mut Client, name| client.get("/metrics").total(name, &[("domain", "pay")]);
    eventually("the holder is counted", || of_domain(&mut client, "leasehold_domain_holders") == 1);
    assert_eq!(of_domain(&mut client, "leasehold_domain_hold_seconds_count"), 1);

    server.stop_and_restart();
    let mut client = server.client();
    let state =
        json!({"domain": "pay", "holders": 1, "throttled": false, "slow": false, "kinds": []});
    assert_eq!(client.get("/v1/domain-states?domain=pay").ok()["items"], json!([state]));
    assert_eq!(client.get("/v1/domain-states").ok()["items"], json!([]));
    let figures = client.get("/v1/performance?domain=pay&window_ms=3600000").ok();
    assert_eq!(figures["hold"]["total"]["count"], 1, "{figures}");
    let sampled = |client: &mut Client| {
        let figures = client.get("/v1/performance?domain=pay&window_ms=3600000").ok();
        let steps = figures["holder_seconds"].as_array().expect("a list");
        steps.iter().filter_map(Value::as_u64).sum::<u64>()
    };
    let before = sampled(&mut client);
    eventually("the holder is sampled without a request", || sampled(&mut client) > before);
    client.acquire(&ask("pay/2", "shop", HOUR_MS)).token();
    eventually("the inherited holder is counted", || {
        of_domain(&mut client, "leasehold_domain_holders") == 2
    });
}
