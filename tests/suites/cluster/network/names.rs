//! Members that know each other by name, while DNS hangs or is out of date.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use leasehold_harness::{Cluster, eventually, fake_dns, free_ports};

use super::{assert_grants, has_logged, status, wait_until_measured};
use crate::nodes;

/// Returns the cluster and its peer ports. The names lead to 127.0.0.2, and calls come from 127.0.0.1.
fn named(dir: &Path) -> (Cluster, Vec<SocketAddr>) {
    let (library, ports) = (fake_dns(dir), free_ports(3));
    let mut nodes = nodes();
    for (id, port) in (1..).zip(ports.iter().map(SocketAddr::port)) {
        nodes = nodes
            .with(id, "LD_PRELOAD", &library)
            .with(id, "DEAD_DNS_FILE", &dir.join("dead"))
            .with(id, "NEW_DNS_FILE", &dir.join("new"))
            .dialled_at(id, format!("127.0.0.2.test:{port}"), ([127, 0, 0, 2], port).into());
    }
    let cluster = nodes.start(3);
    wait_until_measured(&cluster);
    (cluster, ports)
}

#[test]
fn an_election_needs_no_dns_and_the_fault_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut cluster, _) = named(dir.path());
    fs::write(dir.path().join("dead"), "").expect("a file");
    cluster.kill9(cluster.leader());
    assert_grants(&cluster);

    let leader = cluster.leader();
    eventually("it is reported", || cluster.client(leader).concern("dns_failing").is_some());
    let network = status(&cluster, leader)["network"].to_string();
    assert!(network.contains("DNS lookup of 127.0.0.2.test"), "{network}");
}

#[test]
fn a_member_returns_under_a_new_address_while_dns_has_the_old_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut cluster, ports) = named(dir.path());
    let (leader, moved) = (cluster.leader(), cluster.follower());
    cluster.kill9(moved);
    cluster.node_mut(moved).set_flag("--peer-listen", ports[moved as usize - 1]);
    cluster.restart(moved);
    // The quorum needs it now.
    cluster.kill9(6 - leader - moved);
    assert_grants(&cluster);
}

#[test]
fn a_name_that_leads_to_a_copy_does_not_let_it_replace_its_frozen_original() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, ports) = named(dir.path());
    let id = cluster.follower();
    cluster.node(id).freeze();
    fs::write(dir.path().join("new"), "127.0.0.3").expect("a file");
    let mut copy = cluster.node(id).copy();
    copy.set_env("NEW_DNS_FILE", dir.path().join("none"));
    copy.set_flag("--peer-listen", format!("127.0.0.3:{}", ports[id as usize - 1].port()));
    copy.begin_restart();
    eventually("it has to wait", || has_logged(&cluster, "claims to be this member"));
    cluster.node(id).thaw();
    assert_eq!(copy.finish_stop(crate::TIMEOUT).code(), Some(80));
}
