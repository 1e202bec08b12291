//! Following the catalog: compilation, states and metrics.

use super::*;

#[test]
fn a_deleted_policy_leaves_nothing_behind() -> Test {
    let mut node = Node::new();
    assert!(node.chain("a/b").is_none());
    node.add("p", &guest::allow(), json!({"mode": "shadow"}));
    node.bind("p", json!({}));
    node.ask(json!({}))?;
    let code = Arc::downgrade(&node.policies.load(&guest::allow()).expect("it is known"));
    node.has_metric("compile_seconds_count 1");
    let older = node.store.0.clone();
    node.store.apply(|c| c.unbind("p", &author()))?;
    node.store.apply(|c| c.delete_version("p", 1))?;
    node.sync();
    node.policies.sync(older);
    assert!(node.chain("a/b").is_none() && code.upgrade().is_none());
    assert!(!node.metrics().contains("policy="), "{}", node.metrics());
    Ok(())
}

#[test]
fn each_revision_of_a_binding_has_its_own_figures() -> Test {
    let allowed = |node: &Node| {
        let snapshot = node.policies.snapshot();
        let figures = |binding: &leasehold_wire::api::Binding| {
            let did = node.policies.activity(binding, node.now)?;
            let link = snapshot.links.iter().find(|link| *link.name == binding.name)?;
            Some((link.tally.verdicts().allow, did.p99_us.is_some()))
        };
        node.store.0.bindings().map(figures).collect::<Vec<_>>()
    };
    let mut node = Node::new();
    node.add("p", &guest::allow(), json!({}));
    node.ask(json!({}))?;
    node.bind("q", json!({"policy": "p"}));
    node.ask(json!({}))?;
    assert_eq!(allowed(&node), [Some((2, true)), Some((1, true))]);
    node.bind("p", json!({"mode": "shadow"}));
    node.bind("q", json!({"policy": "p", "mode": "off"}));
    assert_eq!(allowed(&node), [Some((0, false)), None]);
    Ok(())
}

#[tokio::test]
async fn after_a_restart_enforced_versions_compile_first() -> Test {
    let mut node = Node::new();
    for (name, extra) in [("unbound", 100), ("shadow", 200), ("p", 300)] {
        node.store.upload(name, &guest::padded(guest::allow(), extra))?;
    }
    node.store.bind("a", json!({"policy": "shadow", "pattern": "**"}))?;
    node.store.bind("b", json!({"mode": "enforce"}))?;
    node.policies.swap(node.store.0.clone());
    let snapshot = node.policies.snapshot();
    let queue = snapshot.uncompiled();
    for (index, name) in ["p", "shadow", "unbound"].into_iter().enumerate() {
        assert!(queue[index].ptr_eq(&Arc::downgrade(snapshot.module(name, 1)?)), "{name}");
    }
    let chain = node.chain("a/b").expect("a chain");
    assert!(chain.is_compiling() && !node.chain("x").expect("a chain").is_compiling());
    assert_eq!(node.state("p"), PolicyState::Compiling);
    for _ in 0..6 {
        refused(node.ask(json!({})), 503, "still compiling");
    }
    node.policies.compiler.start(queue);
    tokio::time::timeout(TIMEOUT, chain.compiled()).await.expect("it compiles");
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 allow"]);
    assert!(snapshot.module("unbound", 1)?.wait(TIMEOUT).is_some());
    Ok(())
}

#[test]
fn a_cut_list_of_concerns_says_so() -> Test {
    let mut node = Node::new();
    node.store.upload("p", b"no wasm")?;
    node.store.upload("q", &guest::allow())?;
    for index in 0..35 {
        node.bind(&format!("b{index}"), json!({"policy": "p", "pattern": format!("d{index}/*")}));
    }
    // The versions compile in turn, so `p` has failed by then.
    assert!(node.policies.snapshot().module("q", 1)?.wait(TIMEOUT).is_some());
    let concerns = node.policies.concerns(node.now);
    assert_eq!(concerns.len(), 32);
    assert!(concerns[31].message.ends_with("leaves out 3 more"), "{}", concerns[31].message);
    assert!(!concerns[30].message.contains("leaves out"));
    Ok(())
}

#[test]
fn a_version_that_does_not_compile_is_visible_and_stops_no_other() -> Test {
    let mut node = Node::new();
    node.store.upload("p", b"no wasm")?;
    node.store.upload("q", &guest::allow())?;
    node.bind("p", json!({}));
    assert!(node.policies.snapshot().module("q", 1)?.wait(TIMEOUT).is_some());
    assert_eq!([node.state("p"), node.state("q")], [PolicyState::Failed, PolicyState::Ready]);
    assert_eq!(node.concerns(), [(Severity::Critical, "policy_not_compiled".into())]);
    refused(node.ask(json!({})), 503, "could not compile");
    for (mode, possible) in [("enforce", false), ("shadow", true), ("off", true)] {
        let next = node.store.bind("p", json!({"mode": mode}))?.current;
        assert_eq!(node.policies.check_settings(&next).is_ok(), possible, "{mode}");
    }
    Ok(())
}

#[test]
fn a_failed_compilation_is_tried_again_after_a_growing_pause() -> Test {
    let mut node = Node::new();
    node.store.upload("p", &guest::allow())?;
    node.store.upload("q", &guest::trap())?;
    node.store.upload("last", &guest::padded(guest::allow(), 9000))?;
    node.policies.swap(node.store.0.clone());
    let snapshot = node.policies.snapshot();
    for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300] {
        snapshot.module("q", 1)?.fail("killed".into(), node.now);
        assert_eq!(snapshot.module("q", 1)?.due_in(node.now), Some(Duration::from_secs(seconds)));
    }
    snapshot.module("p", 1)?.fail("killed".into(), node.now - Duration::from_secs(1));
    node.policies.compiler.start(snapshot.uncompiled());
    while node.state("p") != PolicyState::Ready {
        assert!(node.now.elapsed() < TIMEOUT);
        std::thread::yield_now();
    }
    assert_eq!(node.state("last"), PolicyState::Ready, "a first attempt goes before a repeat");
    assert_eq!(node.state("q"), PolicyState::Failed);
    Ok(())
}

#[test]
fn only_a_compile_that_has_failed_opens_the_door() -> Test {
    let mut node = Node::new();
    node.store.upload("p", &guest::allow())?;
    for on_failure in ["closed", "shed", "open"] {
        node.store
            .bind("b", json!({"mode": "enforce", "on_failure": on_failure, "on_renew": true}))?;
        node.policies.swap(node.store.0.clone());
        assert!(refused(node.ask(json!({})), 503, "still compiling").retry_after_ms.is_some());
        node.ask(json!({"operation": "renew"}))?;
    }
    assert!(node.policies.compiling().is_some_and(|what| what.contains("binding `b`")));
    node.policies.snapshot().module("p", 1)?.attempt(|_| panic!("a bug in the sandbox"));
    assert_eq!(node.policies.compiling(), None);
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 failed_open"]);
    Ok(())
}

#[test]
fn a_node_lacks_the_enforced_versions_that_it_has_not_compiled() -> Test {
    let mut node = Node::new();
    let lacks = |node: &Node, offer: &[u8]| {
        let keys = node.policies.lacks(offer).expect("an offer").into_keys();
        keys.map(|key| key.as_deref().unwrap_or("all").to_owned()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(lacks(&node, &node.policies.offer(false)), "", "there is nothing to run");
    node.add("p", &guest::allow(), json!({}));
    node.add("s", &guest::trap(), json!({"mode": "shadow"}));
    for (state, lacked) in [("ready", ""), ("quarantined", ""), ("failed", "p"), ("compiling", "p")]
    {
        assert_eq!(lacks(&node, json!({"p": {"1": [state, null]}}).to_string().as_bytes()), lacked);
    }
    assert_eq!(lacks(&node, &node.policies.offer(true)), "");
    assert_eq!(lacks(&node, &node.policies.offer(false)), "all p");
    node.store.write(vec![("binding/b".into(), Some(Arc::from(*b"{}")))]);
    node.sync();
    assert_eq!(lacks(&node, &node.policies.offer(true)), "all p");
    Ok(())
}

#[test]
fn other_bytes_than_the_uploaded_ones_never_run() -> Test {
    let mut node = Node::new();
    node.store.upload("p", &guest::trap())?;
    let key = format!("wasm/{}/0", sandbox::sha256(&guest::trap()));
    node.store.write(vec![(key.into(), Some(guest::allow().into()))]);
    node.bind("p", json!({}));
    assert!(node.policies.snapshot().module("p", 1)?.wait(TIMEOUT).is_none());
    refused(node.ask(json!({})), 503, "SHA-256");
    Ok(())
}

#[test]
fn an_unreadable_binding_refuses_acquires_but_no_renewal() -> Test {
    for (key, value) in [("binding/b", Some(Arc::from(*b"{}"))), ("policy/p", None)] {
        let mut node = Node::recording(0, "none");
        node.store.upload("p", b"abc")?;
        node.store.bind("b", json!({}))?;
        node.store.write(vec![(key.into(), value)]);
        node.policies.swap(node.store.0.clone());
        refused(node.ask(json!({})), 503, "`binding/b`");
        node.ask(json!({"operation": "renew"}))?;
        assert_eq!(node.concerns(), [(Severity::Critical, "policy_unreadable".into())]);
    }
    Ok(())
}

#[test]
fn reports_have_a_pinned_format_and_may_be_missing() -> Test {
    use PolicyState::{Compiling, Failed, Unknown};
    let mut store = Store::default();
    store.upload("p", b"abc")?;
    let mut policy = store.0.policy("p")?;
    let reports = [Some(r#"{"p":{"1":["failed","why"]}}"#), Some("{}"), Some("?"), None];
    add_states(&mut policy, &reports.map(|report| (1, report.map(Vec::from))));
    let states: Vec<_> = policy.versions[0].nodes.iter().map(|node| node.state).collect();
    assert_eq!(states, [Failed, Compiling, Unknown, Unknown]);
    Ok(())
}
