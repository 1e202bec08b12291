//! A cluster whose members have all required credentials stays closed.

use leasehold_harness::{Server, ask, eventually, json, leasehold_bin};

use crate::{Credential, Files, HOUR_MS, TIMEOUT};

pub(crate) fn wait_until_closed(server: &Server) {
    eventually("it closes", || {
        server.client().get("/v1/cluster").json()["access"]["closed"] == true
    });
}

fn stranger(server: &Server) -> u16 {
    server.client().bearing(None).get("/v1/locks?consistency=stale").status
}

#[test]
fn only_an_admin_reopens_it_and_it_closes_again() {
    let files = Files::new();
    let mut cluster = files.nodes().start(3);
    wait_until_closed(cluster.node(1));
    let id = cluster.follower();
    let restart = |node: &mut Server, auth| {
        node.set_flag("--auth", auth);
        node.stop_and_restart();
    };
    restart(cluster.node_mut(id), "transitional");
    cluster.hand_over(Some(id));
    let lax = cluster.node(id);
    lax.client().bearing(None).acquire(&ask("a", "w", HOUR_MS)).problem(401, "unauthenticated");
    assert!(lax.client().concern("auth_overridden").is_some());
    let at = format!("--server {} --credential-file admin", lax.url());
    let (status, key) = (files.ok(&format!("cluster status {at}")), files.read("key"));
    assert!(status.contains("on every member") && status.contains("transitional"), "{status}");
    assert!(status.contains(&key[key.len() - 8..]), "{status}");

    files.ok(&format!("cluster reopen --reason drill {at}"));
    assert_eq!((stranger(lax), stranger(cluster.node(cluster.follower()))), (200, 401));
    let audit = lax.client().get("/v1/audit").ok().to_string();
    assert!(audit.contains("close_cluster") && audit.contains("reopen_cluster"), "{audit}");
    restart(cluster.node_mut(id), "required");
    wait_until_closed(cluster.node(id));
}

#[test]
fn a_key_that_a_member_lacks_is_named_and_a_member_that_takes_any_peer_stops() {
    let files = Files::new();
    files.ok("generate cluster-key next");
    files.write("own", files.read("key"));
    let mut cluster = files.nodes().start(3);
    wait_until_closed(cluster.node(1));
    let id = cluster.follower();
    let node = cluster.node_mut(id);
    node.set_flag("--auth", "transitional");
    node.set_flag("--cluster-key-file", files.flag("own"));
    node.stop_and_restart();
    let status = format!("cluster status --server {} --credential-file admin", node.url());
    files.ok(&status);
    files.write("own", format!("{}\n{}", files.read("next"), files.read("key")));
    eventually("it is named", || {
        files.ok(&status).contains(&format!("Node {id} presents the cluster key"))
    });
    files.write("own", format!("{}\nnone", files.read("key")));
    assert_eq!(cluster.ended(id, TIMEOUT).code(), Some(64));

    // The others refuse it now, so it has only its own state to go by.
    let dir = cluster.node(id).data_dir().display();
    let bare = format!(
        "serve --listen 127.0.0.1:0 --node-id {id} --peers {} --data-dir {dir}",
        cluster.peers()
    );
    files.fails(&bare, 64, &["the cluster requires authentication", "--cluster-key-file"]);
}

#[test]
fn a_restore_is_closed_and_a_new_admin_secret_gets_in() {
    let files = Files::new();
    let server = files.node().start();
    wait_until_closed(&server);
    let viewer = Credential::new(&server, &json!({"role": "viewer"}));
    files.ok(&format!("backup saved --server {} --credential-file admin", server.url()));
    let mut restored = Server::builder(leasehold_bin()).start();
    restored.kill9();
    std::fs::remove_dir_all(restored.data_dir()).expect("removed");
    files.ok(&format!(
        "restore saved --data-dir {} --token-floor auto --no-wait",
        restored.data_dir().display()
    ));
    restored.restart();
    assert_eq!(stranger(&restored), 401);
    viewer.at(&restored).get("/v1/locks").ok();

    files.ok("generate credential admin --replace");
    restored.set_flag("--auth", "required");
    restored.set_flag("--admin-credential-file", files.flag("admin"));
    restored.stop_and_restart();
    restored.client().get("/v1/credentials").ok();
}
