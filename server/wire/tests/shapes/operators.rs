//! What operators ask for and see.

use super::*;

#[test]
fn what_operators_ask_for_and_get() {
    let force = ForceRelease {
        resource: "invoice/42".into(),
        token: 33,
        reason: "the job hangs".into(),
        when: ForceWhen::Drain,
    };
    check("force_release_drain", &force);
    check("force_release_now", &ForceRelease { when: ForceWhen::Now, ..force });
    check("force_released", &ForceReleased { ended: true, expires_in_ms: 0, overlap: true });
    let mut settings = SetDomain::default();
    check("set_domain_least", &settings);
    settings.queue_max = Some(16);
    check("set_domain_most", &settings);
    let mut domain = Domain::new("invoice", "7");
    domain.queue_max = Some(16);
    check("domain", &domain);
    let plain = Domain::new("default", "1");
    check("domains", &Page { items: vec![plain, domain], next_cursor: None, total: Some(2) });
}

/// A member, without what only the node itself knows.
fn member(id: u64, role: NodeRole) -> ClusterNode<'static> {
    let peer_addr = format!("10.0.0.{id}:7171");
    let http_addr = format!("http://10.0.0.{id}:7070");
    let mut node = ClusterNode::new(id, peer_addr, http_addr, role);
    node.voter = role != NodeRole::Learner;
    node
}

/// A member that has answered.
fn node(id: u64, role: NodeRole) -> ClusterNode<'static> {
    let mut node = member(id, role);
    node.log_index = Some(1_042);
    node.committed_index = Some(1_042);
    node.applied_index = Some(1_041);
    node.snapshot_index = Some(900);
    node.revision = Some("880".into());
    node.version = Some("0.1.0".into());
    node.commit = Some("0123456789ab".into());
    node.commands_version = Some(1);
    node.raft_profile = Some("lan".into());
    node.uptime_ms = Some(60_000);
    node.disk_free_bytes = Some(9_000_000_000);
    node.storage_full = Some(false);
    node.clock_ahead_ms = Some(-3);
    node
}

#[test]
fn a_cluster_and_its_changes() {
    let mut away = member(3, NodeRole::Unreachable);
    away.unreachable = Some("no answer within 1000 ms".into());
    let mut starting = node(4, NodeRole::Learner);
    starting.waits_for = Some("its log".into());
    let mut leader = node(1, NodeRole::Leader);
    leader.clock_ahead_ms = None;

    let mut cluster = Cluster::new(1, Vec::new());
    cluster.term = 7;
    check("cluster_least", &cluster);
    cluster.cluster_id = Some("0123456789abcdef0011223344556677".into());
    cluster.leader = Some(1);
    cluster.nodes = vec![leader, node(2, NodeRole::Follower), away, starting];
    check("cluster_most", &cluster);

    let mut json = serde_json::to_value(&cluster).expect("it is JSON");
    json["nodes"][1]["unfit"] = "its disk is full".into();
    let with_unfit: Cluster<'_> = serde_json::from_value(json.clone()).expect("a cluster");
    assert!(with_unfit.nodes.iter().map(ClusterNode::is_fit).eq([true, false, false, true]));
    assert_eq!(serde_json::to_value(with_unfit).expect("it is JSON"), json);

    let add = AddNode { id: 4, peer_addr: "10.0.0.4:7171".into(), reason: None };
    check("add_node_least", &add);
    check("add_node_most", &AddNode { reason: Some("node 3 is gone".into()), ..add });
    check("change_node", &ChangeNode { id: 4, reason: Some("node 3 is gone".into()) });
    let standings = [NodeStanding::Learner, NodeStanding::Voter, NodeStanding::Removed];
    check("nodes_changed", &standings.map(|standing| NodeChanged { id: 4, standing }).to_vec());
    check("transfer_least", &TransferLeadership { to: None, reason: None });
    check("transfer_most", &TransferLeadership { to: Some(2), reason: Some("patching".into()) });
    check("transferred", &LeadershipTransferred { leader: 2 });
}

#[test]
fn audit_as_operators_read_it() {
    let forced = AuditRecord {
        revision: "240".into(),
        happened_at: AT,
        principal: "alice".into(),
        source: "10.0.0.7:40022".into(),
        action: "force_release_now".into(),
        target: "invoice/42".into(),
        token: Some(33),
        reason: "the job hangs".into(),
        result: "done".into(),
        change: None,
        rule: None,
        settings: None,
    };
    let refused = AuditRecord {
        action: "set_domain".into(),
        target: "invoice".into(),
        token: None,
        result: "precondition_failed".into(),
        ..forced.clone()
    };
    check("audit", &Page { items: vec![forced, refused], next_cursor: None, total: None });
}

#[test]
fn the_service_about_itself() {
    let latency = Latency { route: "acquire-lock".into(), count: 1_000, p50_ms: 0.5, p99_ms: 2.5 };
    let most = Stats {
        node_id: 1,
        cluster_id: Some("0f1e2d3c4b5a69788796a5b4c3d2e1f0".into()),
        leader: Some(1),
        version: "0.1.0".into(),
        uptime_ms: 60_000,
        revision: "240".into(),
        last_token: 34,
        locks: 1,
        grants: 1,
        waiters: 2,
        leases: 1,
        clients: 3,
        oldest_event: Some("118".into()),
        watch_streams: 4,
        usage: vec![usage()],
        latency: vec![latency],
    };
    check("stats_most", &most);
    let least = Stats {
        cluster_id: None,
        leader: None,
        oldest_event: None,
        usage: vec![],
        latency: vec![],
        ..most
    };
    check("stats_least", &least);
    let concern = Concern {
        severity: Severity::Critical,
        code: "grants_max".into(),
        message: "nearly all grants that there may be are taken".into(),
        finding: "".into(),
        value: 1_990_000,
        threshold: 1_900_000,
        about: leasehold_wire::About::default(),
        command: None,
        kinds: vec![],
    };
    let soon = Concern { severity: Severity::Warning, ..concern.clone() };
    check("attention", &Attention { items: vec![concern, soon] });
    let setting =
        Setting { name: "ttl-max-ms".into(), value: "86400000".into(), origin: "cluster".into() };
    check("config", &Config { settings: vec![setting] });
}
