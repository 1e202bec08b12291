//! Disaster recovery from a backup and from one surviving node.

use leasehold_harness::process::{clean_command, client_of};
use leasehold_harness::{Server, Value, ask, eventually, free_ports, leasehold_bin};

use crate::nodes;

const JUMP: u64 = 1 << 40;

#[test]
fn a_follower_gives_a_backup_of_everything_that_was_answered() {
    let home = tempfile::tempdir().expect("a directory");
    let cluster = nodes().start(3);
    let follower = cluster.follower();
    let mut client = cluster.client(cluster.leader());
    for round in 0..10 {
        let token = client.acquire(&ask(&format!("r/{round}"), "a", 600_000)).token();
        let file = home.path().join(format!("backup-{round}"));
        let mut command = client_of(leasehold_bin(), cluster.node(follower));
        let command = command.arg("backup").arg(&file).args(["--output", "json"]);
        let output = command.output().expect("the binary is there");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let taken: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
        assert_eq!((&taken["last_token"], &taken["node"]), (&token.into(), &follower.into()));
    }
}

#[test]
fn the_one_node_that_is_left_goes_on_without_issuing_a_token_twice() {
    let mut cluster = nodes().start(3);
    let mut client = cluster.client(cluster.leader());
    let tokens: Vec<u64> =
        (0..20).map(|n| client.acquire(&ask(&format!("r/{n}"), "a", 600_000)).token()).collect();
    let newest = *tokens.last().expect("some");
    // A follower, because its commit index may lag.
    let left = cluster.follower();
    for id in cluster.up() {
        cluster.kill9(id);
    }
    let dir = cluster.node(left).data_dir().to_owned();
    let mut recover = clean_command(leasehold_bin());
    recover.args(["recover", "--unsafe-from-one", "--no-wait", "--token-floor", "auto"]);
    recover.arg("--data-dir").arg(&dir).args(["--output", "json"]);
    let output = recover.output().expect("the binary is there");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    assert!(said.contains("must never come back"), "{said}");
    let made: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    assert_eq!(made["node"], left);
    let kept = made["files_before"].as_str().expect("they are kept");
    assert!(std::path::Path::new(kept).join("log.wal").exists());

    // The old `--peers` flag has no effect while those nodes are down.
    cluster.restart(left);
    let mut client = cluster.client(left);
    let floor = made["token_floor"].as_u64().expect("a number");
    assert!(floor >= newest + JUMP || made["last_token"].as_u64() < Some(newest));
    for n in [0, 7, 19] {
        let token = client.acquire(&ask(&format!("r/{n}"), "b", 600_000)).token();
        assert!(token > floor && token > newest, "{token}");
    }
    let grants = client.get(&format!("/v1/grants?resource=r/0&token={}", tokens[0])).ok();
    assert_eq!(grants["items"][0]["how"], "restored", "{grants}");
}

#[test]
fn nodes_join_what_was_restored() {
    let home = tempfile::tempdir().expect("a directory");
    let node = |id: u64| Server::builder(leasehold_bin()).flag("--node-id", id);
    let at = free_ports(1)[0];
    let first = node(1).flag("--peer-listen", at).flag("--peers", format!("1={at}"));
    let mut first = first.start();
    let token = first.client().acquire(&ask("r", "a", 600_000)).token();
    let file = home.path().join("backup");
    let mut backup = client_of(leasehold_bin(), &first);
    assert!(
        backup.arg("backup").arg(&file).output().expect("the binary is there").status.success()
    );
    first.kill9();
    std::fs::remove_dir_all(first.data_dir()).expect("the data can be removed");
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(&file).arg("--data-dir").arg(first.data_dir());
    restore.args(["--token-floor", "auto", "--no-wait"]);
    assert!(restore.output().expect("the binary is there").status.success());
    first.restart();

    let second = node(2).flag("--peer-listen", free_ports(1)[0]);
    let second = second.flag("--join", first.url()).start();
    let mut client = second.client();
    // The new node finds the leader and has the history.
    eventually("it passes on what only the leader can answer", || {
        client.acquire(&ask("probe", "a", 600_000)).status == 200
    });
    let granted = client.acquire(&ask("r", "b", 600_000)).token();
    assert!(granted > token + JUMP, "{granted}");
    let grants = client.get(&format!("/v1/grants?resource=r&token={token}")).ok();
    assert_eq!(grants["items"][0]["how"], "restored", "{grants}");
}
