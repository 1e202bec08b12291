//! Changes of a binding while other operators and clients are at work.

use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use leasehold_harness::{
    Client, Cluster, Roaming, Stop, ask, by_tier, enforced, enforced_by, eventually, guest, json,
    within,
};

use super::{TTL_MS, await_ready};
use crate::{TIMEOUT, nodes};

#[test]
#[ignore = "needs example policies"]
fn changes_have_one_winner_and_apply_to_the_next_request() {
    let cluster = nodes().start(3);
    let mut client = cluster.client(cluster.follower());
    client.upload("gate", &guest("ttl-limits")).ok();
    await_ready(&mut client, "gate", 3);
    race_operators(&cluster);
    change_leaders(&cluster);
    shadow_under_two_leaders(&cluster);
    roll_back_under_load(&cluster);
}

/// One operator at each node changes the same revision. The first round creates the binding.
fn race_operators(cluster: &Cluster) {
    let (mut client, rounds) = (cluster.client(1), by_tier(12, 200));
    for round in 0..rounds {
        let (before, barrier) = (client.get("/v1/bindings/raced"), Barrier::new(3));
        let change = |id: u64, mut operator: Client| {
            let cap = 10_000 + 10 * round + id;
            let body = enforced("gate", "raced/**", json!({"max_ttl_ms": cap}));
            barrier.wait();
            (cap, operator.bind_over("raced", before.header("etag"), &body))
        };
        let mut answers = std::thread::scope(|scope| {
            let operators = [1, 2, 3].map(|id| (id, cluster.client(id)));
            let threads = operators.map(|(id, operator)| scope.spawn(move || change(id, operator)));
            threads.map(|thread| thread.join().expect("it ends"))
        });
        answers.sort_by_key(|(_, answer)| answer.status);
        let [(cap, won), losers @ ..] = answers;
        for (_, lost) in losers {
            lost.problem(412, "precondition_failed");
        }
        assert_eq!(client.get("/v1/bindings/raced").ok()["revision"], won.ok()["revision"]);
        let grant = client.acquire(&ask(&format!("raced/{round}"), "a", TTL_MS)).ok();
        assert_eq!(grant["ttl_ms"], cap);
    }
    let audit = client.list("audit", 100, "");
    let done = audit.iter().filter(|it| it["action"] == "set_binding" && it["result"] == "done");
    assert_eq!(done.count() as u64, rounds);
}

/// The counts of the old leader stay, and a back-test says that it lacks that node's requests.
fn shadow_under_two_leaders(cluster: &Cluster) {
    let mut old = cluster.client(cluster.leader());
    let settings = json!({"min_ttl_ms": TTL_MS, "max_ttl_ms": TTL_MS});
    let rule = json!({"policy": "gate", "pattern": "tried/**", "settings": settings});
    old.bind("tried", &rule).ok();
    old.acquire(&ask("tried/salaries", "payroll", TTL_MS - 1)).token();
    cluster.hand_over(None);
    let request = ask("tried/1", "shop", TTL_MS);
    let grant = Roaming::by(cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT);
    grant.expect("a node leads").token();

    let mut new = cluster.client(cluster.leader());
    let binding = within(TIMEOUT, "all members report", || {
        let binding = new.get("/v1/bindings/tried").ok();
        (binding["coverage"]["gaps"] == json!([])).then_some(binding)
    });
    assert_eq!(binding["activity"]["verdicts"]["deny"], 1, "{binding}");
    assert_eq!(binding["activity"]["refused"][0]["client_id"], "payroll");
    let tested = new.post("/v1/policies/gate/versions/1/backtest", &json!({"binding": "tried"}));
    assert_eq!(tested.ok()["coverage"]["gaps"][0]["code"], "other_leader");
}

/// A new leader evaluates by the last change of the old one.
fn change_leaders(cluster: &Cluster) {
    for cap in 20_000..20_003 {
        let settings = json!({"max_ttl_ms": cap});
        cluster.client(cluster.leader()).enforce("raced", "gate", "raced/**", settings);
        cluster.hand_over(None);
        let request = ask(&format!("raced/{cap}"), "a", TTL_MS);
        let grant = Roaming::by(cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT);
        assert_eq!(grant.expect("a node leads").ok()["ttl_ms"], cap);
    }
}

fn roll_back_under_load(cluster: &Cluster) {
    let mut operator = cluster.client(cluster.follower());
    let good = operator.enforce("gate", "gate", "busy/**", json!({"max_ttl_ms": 300_000}));
    let held = operator.acquire(&ask("busy/held", "a", TTL_MS)).token();
    assert_eq!(operator.upload("gate", &guest("hostile")).ok()["version"], 2);
    // 0: version 1 is bound. 2: version 2 is. 4: rolled back. Odd: a change is under way.
    let (phase, answers, stop) = (AtomicU64::new(0), AtomicU64::new(0), Stop::default());
    let work = |id: u64| {
        let (mut client, resource) = (cluster.client(id), format!("busy/{id}"));
        while !stop.is_set() {
            let began = phase.load(SeqCst);
            let answer = client.acquire(&ask(&resource, &resource, TTL_MS));
            let ended = phase.load(SeqCst);
            if answer.status == 200 {
                assert_ne!((began, ended), (2, 2), "{answer}");
                assert_eq!(answer.ok()["policies"], enforced_by("gate", 1, "adjust"));
                client.let_go(&resource, answer.token());
            } else {
                assert_eq!(answer.problem(503, "policy_unavailable")["version"], "2");
                assert!(ended > 0 && began < 4, "phases {began} to {ended}: {answer}");
            }
            answers.fetch_add(1, SeqCst);
        }
    };
    let run_phase = |number| {
        phase.store(number, SeqCst);
        // Each step has its own time limit, so that a slow machine only takes longer.
        for _ in 0..by_tier(1, 50) {
            let enough = answers.load(SeqCst) + 60;
            eventually("the clients get answers", || answers.load(SeqCst) > enough);
        }
        phase.store(number + 1, SeqCst);
    };
    std::thread::scope(|scope| {
        let _stopping = stop.on_drop();
        for id in cluster.up() {
            scope.spawn(move || work(id));
        }
        run_phase(0);
        operator.enforce("gate", "gate", "busy/**", json!({"does": "trap"}));
        run_phase(2);
        let refused = operator.acquire(&ask("busy/late", "a", TTL_MS));
        assert_eq!(refused.problem(503, "policy_unavailable")["reason"], "trap");
        operator.renew("busy/held", held).ok();
        let back = operator.roll_back("gate").ok();
        assert_eq!((&back["version"], &back["settings"]), (&good["version"], &good["settings"]));
        run_phase(4);
    });
    assert_eq!(operator.holders("busy/held"), [held]);
}
