//! A backup is restored on more nodes than one, or beside its cluster, and one cluster serves at most.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{
    Cluster, Roaming, Server, ask, free_ports, json, leasehold_bin, with, within,
};

use crate::naming::{Naming, ORDERS, Site, sample};
use crate::{TIMEOUT, nodes};

const BARRED: i32 = 80;
const REFUSED: i32 = 70;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    Together,
    /// Each node has settled before the next starts.
    InOrder([usize; 3]),
    /// The same, and a client takes a lock from whoever serves.
    InOrderAndUsed([usize; 3]),
}

fn back_up(server: &Server, file: &Path) {
    let output = client_of(leasehold_bin(), server).arg("backup").arg(file).output();
    assert!(output.expect("it runs").status.success());
}

/// Returns what the command has printed.
fn restore(file: &Path, server: &Server, id: u64) -> String {
    std::fs::remove_dir_all(server.data_dir()).expect("the data can be removed");
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(file).arg("--data-dir").arg(server.data_dir());
    restore.args(["--node-id", &id.to_string(), "--token-floor", "auto", "--no-wait"]);
    let output = restore.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

/// A stopped cluster whose first `count` nodes are restored. The others have their old data.
fn restored_on(count: u64, naming: Naming) -> Site {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("backup");
    let mut site = Site::start(nodes(), naming);
    back_up(site.cluster.node(site.cluster.leader()), &file);
    for id in 1..=3 {
        site.cluster.kill9(id);
    }
    for id in 1..=count {
        restore(&file, site.cluster.node(id), id);
    }
    site
}

fn grant(server: &Server, resource: &str) -> u64 {
    let request = with(ask(resource, "a", 600_000), json!({"request_id": resource}));
    let granted = Roaming::new(vec![server.addr()]).post("/v1/acquire-lock", &request, TIMEOUT);
    granted.expect("it serves").token()
}

/// The id of the node's cluster, if it is ready.
fn serves(server: &Server) -> Option<String> {
    let answer = server.try_client().ok()?.try_call("GET", "/readyz", &[], b"").ok()?;
    Some(answer.json()["cluster_id"].as_str()?.to_owned())
}

struct Trial {
    site: Site,
    /// The nodes up to this id are restored.
    restored: u64,
    exits: BTreeMap<u64, i32>,
    /// The nodes that a client has had a lock from.
    used: BTreeSet<u64>,
}

impl Trial {
    fn start(&mut self, id: u64) {
        if let Err(refused) = self.site.cluster.try_begin(id) {
            self.exits.insert(id, refused.status.code().expect("it exits"));
        }
    }

    /// Waits until each node has exited, serves or lacks a quorum, and one cluster serves at most.
    /// Returns a node of that one.
    fn settle(&mut self) -> Option<u64> {
        within(TIMEOUT, "one cluster serves at most", || {
            for id in self.site.cluster.up() {
                if self.site.cluster.node_mut(id).has_ended() {
                    let status = self.site.cluster.ended(id, TIMEOUT);
                    self.exits.insert(id, status.code().expect("it exits"));
                }
            }
            let old = self.site.cluster.up().into_iter().filter(|id| *id > self.restored).count();
            let mut serving = BTreeMap::new();
            for id in self.site.cluster.up() {
                let lacks_quorum = id > self.restored && old < 2;
                if !lacks_quorum {
                    serving.insert(serves(self.site.cluster.node(id))?, id);
                }
            }
            (serving.len() <= 1).then(|| serving.into_values().next())
        })
    }
}

#[allow(clippy::print_stderr, reason = "a failure shows its case")]
fn run(naming: Naming, restored: u64, start: Start) {
    let case = format!("{naming:?}, {restored} restored, {start:?}");
    eprintln!("{case}");
    let site = restored_on(restored, naming);
    let mut trial = Trial { site, restored, exits: BTreeMap::new(), used: BTreeSet::new() };
    let mut tokens = Vec::new();
    match start {
        Start::Together => (1..=3).for_each(|id| trial.start(id)),
        Start::InOrder(order) | Start::InOrderAndUsed(order) => {
            for nth in order {
                trial.start(nth as u64 + 1);
                let serving = trial.settle();
                let is_used = start == Start::InOrderAndUsed(order);
                if is_used && let Some(id) = serving {
                    tokens.push(grant(trial.site.cluster.node(id), &format!("r/{nth}")));
                    trial.used.insert(id);
                }
            }
        }
    }
    let serving = trial.settle();
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}: {case}");
    // With two restored, both give way to an old node that was there first.
    assert!(serving.is_some() || restored == 2, "{:?}: {case}", trial.exits);
    for (id, code) in &trial.exits {
        let is_unused_twin = *id <= restored && !trial.used.contains(id);
        assert_eq!(*code, if is_unused_twin { BARRED } else { REFUSED }, "node {id}: {case}");
        assert_eq!(trial.site.cluster.node(*id).data_dir().join("barred").exists(), is_unused_twin);
    }
}

fn sweep(naming: Naming, salt: usize) {
    let mut cases = Vec::new();
    for restored in 1..=3 {
        cases.push((restored, Start::Together));
        cases.extend(ORDERS.map(|order| (restored, Start::InOrder(order))));
        cases.extend(ORDERS.map(|order| (restored, Start::InOrderAndUsed(order))));
    }
    for (restored, start) in sample(cases, salt) {
        run(naming, restored, start);
    }
}

#[test]
fn sweep_with_peers() {
    sweep(Naming::Peers, 7);
}

#[test]
fn sweep_with_join_by_url() {
    sweep(Naming::JoinByUrl, 5);
}

#[test]
fn sweep_with_join_by_peer_address() {
    sweep(Naming::JoinByPeerAddress, 1);
}

#[test]
fn sweep_with_automatic_ids() {
    sweep(Naming::AutomaticIds, 12);
}

#[test]
fn a_refused_twin_does_not_take_over_while_the_first_is_down() {
    let mut site = restored_on(3, Naming::Peers);
    let cluster = &mut site.cluster;
    cluster.restart(2);
    let held = grant(cluster.node(2), "r");
    let refused = cluster.node_mut(1).try_restart().expect_err("it would be a second cluster");
    assert_eq!(refused.status.code(), Some(BARRED), "{}", refused.output);
    assert!(refused.output.contains("would grant the same locks"), "{}", refused.output);

    cluster.kill9(2);
    let again = cluster.node_mut(1).try_restart().expect_err("it is barred");
    assert_eq!(again.status.code(), Some(BARRED), "{}", again.output);
    assert!(again.output.contains("would grant the same locks"), "{}", again.output);
    cluster.restart(2);
    assert_eq!(cluster.client(2).holders("r"), [held]);
}

#[test]
fn a_twin_that_started_unseen_gives_way_when_the_used_node_returns() {
    let mut site = restored_on(3, Naming::Peers);
    let cluster = &mut site.cluster;
    cluster.restart(1);
    let held = grant(cluster.node(1), "r");
    cluster.kill9(1);
    // Its tokens jump at each start, which does not make it used.
    cluster.restart(2);
    cluster.kill9(2);
    cluster.restart(2);
    let concern = cluster.client(2).concern("cluster_of_one").expect("it names the others");
    assert_eq!(concern["value"], 2, "{concern}");

    cluster.restart(1);
    assert_eq!(cluster.ended(2, TIMEOUT).code(), Some(BARRED));
    assert_eq!(cluster.client(1).holders("r"), [held]);
}

#[test]
fn a_twin_that_has_granted_is_refused_but_never_barred() {
    let mut site = restored_on(3, Naming::Peers);
    let cluster = &mut site.cluster;
    cluster.restart(1);
    let held = grant(cluster.node(1), "r");
    cluster.kill9(1);
    cluster.restart(2);
    grant(cluster.node(2), "r");

    let refused = cluster.node_mut(1).try_restart().expect_err("the other serves");
    assert_eq!(refused.status.code(), Some(REFUSED), "{}", refused.output);
    cluster.kill9(2);
    cluster.restart(1);
    assert_eq!(cluster.client(1).holders("r"), [held]);
}

/// Three voters whose `--join` names an address at which nobody is yet.
fn naming(address: &str) -> Cluster {
    let mut cluster = Site::start(nodes(), Naming::JoinByUrl).cluster;
    for id in 1..=3 {
        cluster.kill9(id);
        cluster.node_mut(id).set_flag("--join", address);
    }
    cluster.restart_all();
    cluster
}

fn other_cluster(cluster: &Cluster) -> String {
    let concern = within(TIMEOUT, "it is reported", || cluster.client(1).concern("other_cluster"));
    assert_eq!(concern["severity"], "critical");
    concern["message"].to_string()
}

#[test]
fn a_stranger_at_an_old_url_is_reported_and_stops_nobody_after_a_power_cut() {
    let address = free_ports(1)[0];
    let mut cluster = naming(&format!("http://{address}"));
    let held = grant(cluster.node(1), "r");
    let stranger = Server::builder(leasehold_bin()).flag("--listen", address).start();
    grant(&stranger, "r");
    assert!(!other_cluster(&cluster).contains("give way"));
    let logs: String = (1..=3).map(|id| cluster.node(id).read_log()).collect();
    assert!(!logs.contains("are failing"), "an address without a node is no fault: {logs}");
    (1..=3).for_each(|id| cluster.kill9(id));
    cluster.restart_all();
    assert_eq!(cluster.client(cluster.leader()).holders("r"), [held]);
}

#[test]
fn a_successor_at_an_old_url_is_reported_and_stops_the_cluster_that_returns() {
    let addresses = free_ports(2);
    let mut cluster = naming(&format!("http://{}", addresses[0]));
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("backup");
    back_up(cluster.node(1), &file);
    let mut successor = Server::builder(leasehold_bin()).start();
    successor.kill9();
    restore(&file, &successor, 1);
    successor.set_flag("--listen", addresses[0]);
    successor.set_flag("--peer-listen", addresses[1]);
    successor.restart();
    assert!(other_cluster(&cluster).contains("give way"));

    (1..=3).for_each(|id| cluster.kill9(id));
    // The looks for the report have not barred it.
    grant(&successor, "r");
    (1..=2).for_each(|id| cluster.try_begin(id).expect("it has no quorum yet"));
    let first =
        within(TIMEOUT, "one gives way", || (1..=2).find(|id| cluster.node_mut(*id).has_ended()));
    assert_eq!(cluster.ended(first, TIMEOUT).code(), Some(REFUSED));
    assert!(cluster.node(first).read_log().contains("the real data"));
}

#[test]
fn the_emptied_first_node_of_a_grown_cluster_starts_no_second_one() {
    let addresses = free_ports(2);
    let node = || Server::builder(leasehold_bin());
    let mut first = node().flag("--peers", format!("1={}", addresses[0])).start();
    let second = node().flag("--node-id", 2).flag("--peer-listen", addresses[1]);
    let mut second = second.flag("--join", first.url()).start();
    assert!(run_at(&[&first], "cluster promote 2 --wait 1m").status.success());
    let old_token = grant(&first, "r");

    first.kill9();
    std::fs::remove_dir_all(first.data_dir()).expect("it is ours");
    first.try_restart().expect_err("its cluster still runs");
    assert!(first.read_log().contains("has lost its data"), "{}", first.read_log());

    second.kill9();
    first.restart();
    assert!(grant(&first, "r") > old_token);
}

/// Two restored nodes that were given no address of each other.
fn two_apart() -> [Server; 2] {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("backup");
    let mut servers =
        [1, 2].map(|id| Server::builder(leasehold_bin()).flag("--node-id", id).start());
    back_up(&servers[0], &file);
    for (id, server) in (1..).zip(&mut servers) {
        server.kill9();
        let said = restore(&file, server, id);
        assert!(said.contains("for one node only") && said.contains("cluster promote"), "{said}");
        server.set_flag("--peer-listen", free_ports(1)[0]);
        server.restart();
    }
    servers
}

#[test]
fn a_twin_gives_way_to_a_node_that_knows_of_it_alone() {
    let [mut unused, mut used] = two_apart();
    grant(&used, "r");
    used.kill9();
    used.set_flag("--join", unused.url());
    used.restart();
    assert_eq!(unused.finish_stop(TIMEOUT).code(), Some(BARRED));
}

/// Without a peer address, neither can learn whether the other has granted anything.
#[test]
fn of_two_unused_twins_that_know_only_each_other_s_url_one_survives() {
    let mut twins = two_apart();
    let addresses = free_ports(2);
    for (nth, twin) in twins.iter_mut().enumerate() {
        twin.kill9();
        twin.set_flag("--listen", addresses[nth]);
        twin.set_flag("--join", format!("http://{}", addresses[1 - nth]));
        twin.set_flag("--advertise-peer", free_ports(1)[0]);
    }
    let [first, second] = &mut twins;
    first.restart();
    let refused = second.try_restart().expect_err("the first serves");
    assert_eq!(refused.status.code(), Some(BARRED), "{}", refused.output);
    grant(first, "r");
}

/// Answers requests with these bodies in turn, and closes its port before the last answer.
fn answer_and_stop(listener: TcpListener, [first, last]: [String; 2]) {
    let next_request = |listener: &TcpListener| {
        let (stream, _) = listener.accept().expect("a connection");
        let head = BufReader::new(&stream).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        stream
    };
    let answer = |body: String| {
        let fields = "content-type: application/json\r\nconnection: close";
        format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    };
    next_request(&listener).write_all(answer(first).as_bytes()).expect("it is sent");
    let mut stream = next_request(&listener);
    drop(listener);
    stream.write_all(answer(last).as_bytes()).expect("it is sent");
}

/// The twin has answered at its URL, and is gone when its peer address is asked.
#[test]
fn a_twin_that_has_just_given_way_stops_nobody() {
    let [mut unused, mut used] = two_apart();
    let bodies = ["/livez", "/v1/cluster"].map(|path| unused.client().get(path).ok().to_string());
    unused.kill9();
    grant(&used, "r");
    used.kill9();

    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    used.set_flag("--join", format!("http://{}", listener.local_addr().expect("an address")));
    let twin = std::thread::spawn(move || answer_and_stop(listener, bodies));
    used.restart();
    twin.join().expect("it was asked");
    grant(&used, "s");
}

fn run_at(servers: &[&Server], line: &str) -> Output {
    let urls: Vec<String> = servers.iter().map(|server| server.url()).collect();
    let mut command = clean_command(leasehold_bin());
    command.args(line.split(' ')).args(["--server", &urls.join(",")]).output().expect("it runs")
}

#[track_caller]
fn assert_commands_tell_apart(a: &Server, b: &Server) {
    for line in ["health", "attention", "cluster status"] {
        let output = run_at(&[a, b], line);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{line}: {said}");
        assert!(said.contains("different clusters") && said.contains(&b.url()), "{line}: {said}");
    }
}

#[test]
fn the_commands_fail_if_their_servers_are_of_different_clusters() {
    let [first, second] = two_apart();
    assert_commands_tell_apart(&first, &second);
}

#[test]
fn the_commands_tell_a_copy_of_a_cluster_from_its_original() {
    let cluster = nodes().flag("--reserve-bytes", 0).start(3);
    let mut copy = cluster.copy();
    copy.restart_all();
    for line in ["health", "attention", "cluster status"] {
        let output = run_at(&[cluster.node(1), cluster.node(2), cluster.node(3)], line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    within(TIMEOUT, "the copies have stored their addresses", || {
        let status = copy.client(2).get("/v1/cluster").ok().to_string();
        cluster
            .peers()
            .split([',', '='])
            .filter(|it| it.contains(':'))
            .all(|it| !status.contains(it))
            .then_some(())
    });
    assert_commands_tell_apart(cluster.node(1), copy.node(2));
}
