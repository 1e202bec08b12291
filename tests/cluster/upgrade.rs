//! A cluster of the last release upgrades node by node.

use leasehold_harness::process::client_of;
use leasehold_harness::{Nodes, Roaming, ask, eventually};

use crate::{LEASEHOLD, PATIENCE};

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_cluster_of_the_last_release_upgrades_node_by_node() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    for kills in [false, true] {
        let mut cluster = Nodes::of(&released).start(3);
        let (mut client, mut tokens) = (Roaming::by(cluster.book()), Vec::new());
        let mut grant = || {
            let asked = ask(&format!("r/{}", tokens.len()), "a", 600_000);
            tokens.push(
                client.post("/v1/acquire-lock", &asked, PATIENCE).expect("it serves").token(),
            );
        };
        for id in 1..=3 {
            grant();
            match kills {
                true => cluster.kill9(id),
                false => assert!(cluster.stop(id, PATIENCE).success()),
            }
            cluster.node_mut(id).run_from(LEASEHOLD);
            cluster.restart(id);
            // Each release leads the other.
            for leader in [id, 3] {
                cluster.hand_over(Some(leader));
                grant();
            }
        }
        assert_eq!(tokens, (1..=9).collect::<Vec<_>>());
        for id in cluster.up() {
            let mut client = cluster.client(id);
            assert_eq!(client.holders("r/0"), [1]);
            eventually("it has the new commands", || {
                client.metric("leasehold_command_level")
                    == client.metric("leasehold_command_version")
            });
        }
        let home = tempfile::tempdir().expect("a directory");
        let mut backup = client_of(&released, cluster.node(1));
        let output =
            backup.arg("backup").arg(home.path().join("backup")).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }
}
