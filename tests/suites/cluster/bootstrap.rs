//! Bootstrapping a cluster, and refusing nodes that are not members.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use leasehold_harness::{
    Builder, Client, Server, ask, eventually, fake_dns, free_ports, leasehold_bin, within,
};

use crate::{TIMEOUT, nodes};

#[test]
fn a_node_that_lost_its_data_never_comes_back_under_its_id() {
    let mut cluster = nodes().start(3);
    let follower = cluster.follower();
    let token = cluster.client(cluster.leader()).acquire(&ask("r", "a", 600_000)).token();
    cluster.kill9(follower);
    let data = cluster.node(follower).data_dir().to_owned();
    std::fs::remove_dir_all(&data).expect("the data can be removed");
    let refused = cluster.node_mut(follower).try_restart().expect_err("it has lost its votes");
    assert!(refused.output.contains("has lost its data"), "{}", refused.output);
    assert_eq!(refused.status.code(), Some(70), "{}", refused.output);
    // The others go on without it.
    let leader = cluster.leader();
    assert_eq!(cluster.client(leader).holders("r"), [token]);
}

#[test]
fn an_empty_node_bootstraps_nothing_beside_a_cluster() {
    let cluster = nodes().start(3);
    let refused = cluster.stranger(4).try_start().expect_err("it is no member");
    assert!(refused.output.contains("is empty and not a member"), "{}", refused.output);
}

#[test]
fn a_directory_of_another_node_is_refused() {
    let mut cluster = nodes().start(3);
    cluster.kill9(1);
    let refused = cluster.node_mut(1).try_restart_as("--node-id", 2).expect_err("not its files");
    assert!(refused.output.contains("has the files of node 1"), "{}", refused.output);
}

/// The initial members of a cluster of two, not started.
fn two_initial_members() -> [Builder; 2] {
    let ports = free_ports(2);
    let peers = format!("1={},2={}", ports[0], ports[1]);
    [1, 2].map(|id| {
        let builder = Server::builder(leasehold_bin());
        builder.flag("--node-id", id).flag("--peers", &peers)
    })
}

/// The reason that `/readyz` gives.
fn waits_for(client: &mut Client) -> String {
    let problem = client.get("/readyz").problem(503, "not_ready");
    problem["detail"].as_str().expect("a text").to_owned()
}

#[test]
fn a_node_that_waits_for_others_answers_probes_and_says_what_it_waits_for() {
    let [first, second] = two_initial_members();
    let mut first = first.begin();
    let mut client = first.client();
    assert_eq!(client.get("/livez").status, 200);
    assert_eq!(client.get("/metrics").status, 200);
    eventually("it names who is missing", || {
        waits_for(&mut client)
            .contains("the other initial members: [2] are missing (no connection to")
    });
    let refused = client.post("/v1/acquire-lock", &ask("r", "a", 60_000));
    let refused = refused.problem(503, "not_ready");
    assert!(
        refused["detail"].as_str().is_some_and(|text| text.contains("initial members")),
        "{refused}"
    );
    client.get("/v1/lock?resource=r&consistency=stale").problem(503, "not_ready");
    client.get("/v1/stats").problem(503, "not_ready");
    eventually("it is logged", || {
        first.read_log().contains("waiting for the other initial members")
    });
    let mut second = second.start();
    first.ready();
    let token = second.client().acquire(&ask("r", "a", 600_000)).token();

    // A node that waits for a quorum reports that too.
    first.kill9();
    second.kill9();
    first.begin_restart();
    let mut client = first.client();
    eventually("it names who is missing", || {
        waits_for(&mut client).contains("a quorum of the 2 voters: nodes [2] are unreachable")
    });
    assert_eq!(client.get("/livez").status, 200);
    second.restart();
    first.ready();
    assert_eq!(second.client().holders("r"), [token]);
}

#[test]
fn initial_members_that_advertise_one_address_wait_until_it_is_corrected() {
    let [copied, own] = <[_; 2]>::try_from(free_ports(2)).expect("two ports");
    let node = |id: u64| {
        Server::builder(leasehold_bin())
            .flag("--node-id", id)
            .flag("--peers", format!("1={copied},2={own}"))
            .flag("--advertise-peer", copied)
    };
    let mut first = node(1).begin();
    let mut second = node(2).begin();
    let conflict = format!("nodes at {copied} and {own} both advertise the peer address {copied}");
    for node in [&first, &second] {
        let mut client = node.client();
        eventually("it names the conflict", || waits_for(&mut client).contains(&conflict));
    }
    assert!(!second.read_log().contains("correct the entry"), "its entry in `--peers` is right");

    second.kill9();
    second.unset_flag("--advertise-peer");
    second.restart();
    first.ready();
    second.client().acquire(&ask("r", "a", 60_000)).token();
}

#[test]
fn a_node_that_waits_stops_when_it_is_asked_to() {
    let [first, _] = two_initial_members();
    let mut first = first.begin();
    first.begin_stop();
    let status = first.finish_stop(Duration::from_secs(60));
    assert_eq!(status.code(), Some(0));
}

#[test]
fn an_initial_member_warns_if_its_own_name_is_a_loopback_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = free_ports(2);
    let peers = format!("1={}.test:{},2={}", ports[0].ip(), ports[0].port(), ports[1]);
    let node = Server::builder(leasehold_bin())
        .env("LD_PRELOAD", &fake_dns(dir.path()))
        .env("DEAD_DNS_FILE", &dir.path().join("absent"))
        .env("LEASEHOLD_INSECURE", "true".as_ref())
        .flag("--node-id", 1)
        .flag("--peers", peers)
        .begin();
    eventually("it warns", || node.read_log().contains("which other machines cannot reach"));
}

#[test]
fn the_status_for_systemd_follows_the_quorum_and_the_watchdog_does_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    manager.set_nonblocking(true).expect("it is open");
    let receive = |start: &str| {
        within(TIMEOUT, start, || {
            let mut message = [0_u8; 1024];
            loop {
                let length = manager.recv(&mut message).ok()?;
                if message[..length].starts_with(start.as_bytes()) {
                    return Some(());
                }
            }
        });
    };
    let [first, second] = two_initial_members();
    let mut second = second.begin();
    let first = first.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", Path::new("1000000"));
    let _first = first.begin();
    receive("STATUS=node 1 is ready");
    second.kill9();
    receive("STATUS=node 1 has no leader");
    receive("WATCHDOG=1");
    second.begin_restart();
    receive("STATUS=node 1 is ready");
}
