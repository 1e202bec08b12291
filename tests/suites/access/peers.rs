//! Cluster keys, and a running cluster's way to all of this.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use leasehold_harness::{
    Cluster, Nodes, Server, ask, eventually, free_ports, json, leasehold_bin, within,
};

use crate::{Credential, Files, HOUR_MS, TIMEOUT};

pub(crate) fn joiner(id: u64, cluster: &Cluster, to: u64) -> leasehold_harness::Builder {
    let address = cluster
        .peers()
        .split(',')
        .find_map(|it| it.strip_prefix(&format!("{to}=")))
        .expect("a founder");
    Server::builder(leasehold_bin())
        .flag("--node-id", id)
        .flag("--peer-listen", free_ports(1)[0])
        .flag("--join", address)
}

#[test]
fn a_node_joins_with_the_key_alone_and_not_without_it() {
    let files = Files::new();
    files.ok("generate cluster-key other");
    let cluster = files.nodes().start(3);
    let wrong = joiner(5, &cluster, 1).flag("--cluster-key-file", files.flag("other")).begin();
    eventually("it is told", || {
        wrong.read_log().contains("--cluster-key-file is not in the other's")
    });
    let plain = cluster.stranger(6).begin();
    eventually("it is told", || plain.read_log().contains("only peers with the cluster key"));
    eventually("the member says so", || {
        cluster.node(1).read_log().contains("a peer without the cluster key")
    });

    // It has the key, and no --auth.
    let lax = joiner(4, &cluster, cluster.follower())
        .flag("--cluster-key-file", files.flag("key"))
        .start();
    let refused = within(TIMEOUT, "it forwards", || {
        Some(lax.client().acquire(&ask("a", "w", HOUR_MS))).filter(|it| it.status != 503)
    });
    refused.problem(401, "unauthenticated");
    assert_eq!(
        cluster.client(1).get("/v1/cluster").ok()["nodes"].as_array().map(Vec::len),
        Some(4)
    );
}

#[test]
fn settings_that_leave_the_peer_port_open_are_refused() {
    let files = Files::new();
    files.write("password", "correct horse battery staple\n");
    files.write("mixed", format!("{}\nnone\n", files.read("key")));
    let serve = "serve --check-config --peer-listen 127.0.0.1:7171";
    files.fails(&format!("{serve} --auth required"), 64, &["--cluster-key-file"]);
    files.fails(
        &format!("{serve} --cluster-key-file password"),
        64,
        &["password: line 1 is not a cluster key", "generate cluster-key"],
    );
    files.fails(
        &format!("{serve} --auth required --cluster-key-file mixed"),
        64,
        &["the line `none`"],
    );
    files.fails(&format!("{serve} --join 127.0.0.1:7172"), 64, &["needs --cluster-key-file"]);
}

#[test]
fn a_dropped_key_ends_its_open_connections() {
    let files = Files::new();
    files.ok("generate cluster-key next");
    files.write("kept", files.read("key"));
    let mut cluster = files.nodes().start(3);
    let lost = cluster.follower();
    cluster.node_mut(lost).set_flag("--cluster-key-file", files.flag("kept"));
    cluster.node_mut(lost).stop_and_restart();
    files.write("key", files.read("next"));
    within(TIMEOUT, "the node with the old key is cut off", || {
        cluster.client(lost).concern("no_leader")
    });
    let leader = cluster.leader_among(&cluster.others(lost));
    within(TIMEOUT, "the others go on", || {
        (cluster.client(leader).acquire(&ask("a", "w", HOUR_MS)).status == 200).then_some(())
    });
}

/// Writes the key file of all nodes, and waits until they have read it.
fn roll_keys(files: &Files, cluster: &Cluster, lines: &[&str]) {
    let reloads = |id| {
        cluster
            .node(id)
            .read_log()
            .lines()
            .filter(|it| it.contains("reloaded") && it.contains("/key\""))
            .count()
    };
    let before = [1, 2, 3].map(reloads);
    files.write("key", lines.join("\n"));
    eventually("all have reloaded", || (1..=3).all(|id| reloads(id) > before[id as usize - 1]));
}

fn roll(cluster: &mut Cluster, flags: &[(&str, String)]) {
    for id in 1..=3 {
        flags.iter().for_each(|(name, value)| cluster.node_mut(id).set_flag(name, value));
        cluster.node_mut(id).stop_and_restart();
    }
}

#[test]
fn an_open_cluster_is_closed_and_every_secret_rotated_without_one_lost_lock() {
    let files = Files::new();
    files.ok("generate cluster-key next");
    let (first, next) = (files.read("key"), files.read("next"));
    let mut cluster = Nodes::of(leasehold_bin()).start(3);
    // Clients must find a node again after its restart.
    let addresses = free_ports(3);
    (1..).zip(&addresses).for_each(|(id, at)| cluster.node_mut(id).set_flag("--listen", at));
    let anonymous = cluster.client(1).acquire(&ask("pay/old", "w", HOUR_MS)).token();

    files.write("key", format!("none\n{first}"));
    let flags = [
        ("--cluster-key-file", "key"),
        ("--admin-credential-file", "admin"),
        ("--tls-cert", "tls/node.pem"),
        ("--tls-key", "tls/node.key"),
    ];
    roll(
        &mut cluster,
        &[
            &flags.map(|(name, file)| (name, files.flag(file)))[..],
            &[("--auth", "transitional".to_owned())],
        ]
        .concat(),
    );
    let mut stranger = cluster.client(2).bearing(Some("what-a-proxy-has-always-sent"));
    within(TIMEOUT, "it still serves all", || {
        (stranger.renew("pay/old", anonymous).status == 200).then_some(())
    });
    stranger.post("/v1/credentials", &json!({"role": "admin"})).problem(401, "unauthenticated");
    let stragglers = cluster.client(3).get("/v1/access").ok()["stragglers"].clone();
    assert!(
        stragglers
            .as_array()
            .expect("a list")
            .iter()
            .any(|it| it["node"] == 2 && it["anonymous"].as_u64() >= Some(2)),
        "{stragglers}"
    );
    let worker = Credential::of(cluster.node(1), "client", "worker", "pay/");
    Credential::of(cluster.node(1), "client", "jobs", "jobs/")
        .at(cluster.node(1))
        .renew("pay/old", anonymous)
        .problem(403, "forbidden");
    files.write("worker", &worker.secret);
    let lease = stranger.open_lease("mixed", HOUR_MS);
    let [inside, _] = ["pay/mixed", "jobs/mixed"]
        .map(|name| stranger.acquire(&leasehold_harness::ask_on(name, "mixed", &lease)).token());
    worker.at(cluster.node(1)).keep_alive(&lease).problem(403, "forbidden");
    worker.at(cluster.node(1)).renew("pay/mixed", inside).problem(403, "forbidden");

    let urls: Vec<_> = addresses.iter().map(|at| format!("https://{at}")).collect();
    let client =
        leasehold_client::Client::builder().servers(&urls).ca_file(files.path("tls/ca.pem"));
    let client = client
        .credential_file(files.path("worker"))
        .client_id("w")
        .budget(TIMEOUT)
        .build()
        .expect("a client");
    let (stop, cycles) = (AtomicBool::new(false), AtomicU64::new(0));
    let work = async {
        let held =
            client.acquire("pay/held").ttl(Duration::from_secs(20)).await.expect("it is free");
        while !stop.load(Relaxed) {
            client.renew("pay/old", anonymous, None).await.expect("a client in scope renews it");
            client.renew("pay/held", held.token(), None).await.expect("it is never lost");
            let brief = client.acquire("pay/brief").wait(TIMEOUT).await.expect("it is free");
            brief.release().await.expect("it is released");
            cycles.fetch_add(1, Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let load =
            scope.spawn(|| tokio::runtime::Runtime::new().expect("a runtime").block_on(work));
        let _stop = Stop(&stop);
        let goes_on = || {
            let before = cycles.load(Relaxed);
            within(TIMEOUT, "the load goes on", || {
                (cycles.load(Relaxed) > before + 2 || load.is_finished()).then_some(())
            });
        };
        let steps: [&[&str]; 5] =
            [&[&first, "none"], &[&first], &[&first, &next], &[&next, &first], &[&next]];
        for (nth, lines) in steps.into_iter().enumerate() {
            roll_keys(&files, &cluster, lines);
            goes_on();
            if nth == 1 {
                roll(&mut cluster, &[("--auth", "required".to_owned())]);
            }
        }
        let admin = format!(
            "--server {} --server-ca tls/ca.pem --credential-file admin",
            urls.join(" --server ")
        );
        files.write(
            "worker",
            files.ok(&format!(
                "credential create --role client --scope pay/ --principal worker {admin}"
            )),
        );
        files.ok(&format!("credential revoke {} {admin}", worker.id));
        files.ok("generate certificates tls");
        let old = files.read("admin");
        files.write("admin", files.ok("generate credential"));
        files.write("old", old);
        let whoami = |file: &str| {
            files.run(
                leasehold_bin(),
                &format!(
                    "whoami --server {} --server-ca tls/ca.pem --credential-file {file}",
                    urls[0]
                ),
            )
        };
        eventually("only the new admin gets in", || {
            whoami("admin").status.success() && !whoami("old").status.success()
        });
        goes_on();
    });
}

/// Ends the load also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}
