//! Nodes with `--node-id auto`: they are bootstrapped on command, and an emptied one joins as a learner.

use std::io::{BufRead, BufReader};
use std::process::{Output, Stdio};

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{
    Files, Server, Value, ask, eventually, free_ports, json, leasehold_bin, within,
};
use tempfile::TempDir;

use crate::TIMEOUT;

struct Pods {
    nodes: Vec<Server>,
    first_addresses: Vec<String>,
    _key: TempDir,
}

impl Pods {
    fn begin(count: u64) -> Self {
        let dir = TempDir::new().expect("a directory");
        let key = dir.path().join("key");
        let made =
            clean_command(leasehold_bin()).args(["generate", "cluster-key"]).arg(&key).status();
        assert!(made.expect("it runs").success());
        let peers: Vec<String> = free_ports(count).iter().map(ToString::to_string).collect();
        let node = |peer| {
            Server::builder(leasehold_bin())
                .flag("--node-id", "auto")
                .flag("--join", peers.join(","))
                .flag("--peer-listen", peer)
                .flag("--cluster-key-file", key.display())
                .begin()
        };
        Self { nodes: peers.iter().map(node).collect(), first_addresses: peers, _key: dir }
    }

    fn founded(count: u64) -> Self {
        let mut pods = Self::begin(count);
        pods.ok(1, "cluster init");
        for node in &pods.nodes {
            // A node refuses this until it has caught up.
            node.client().get("/v1/stats").ok();
        }
        pods.nodes.iter_mut().for_each(Server::ready);
        pods
    }

    /// Stops all nodes, and starts copies of them at new addresses. Returns the originals.
    fn move_all(&mut self) -> Vec<Server> {
        let ports = free_ports(self.nodes.len() as u64);
        let peers: Vec<String> = ports.iter().map(ToString::to_string).collect();
        self.nodes.iter_mut().for_each(Server::kill9);
        let copies = self.nodes.iter().map(Server::copy).collect();
        let originals = std::mem::replace(&mut self.nodes, copies);
        for (node, peer) in self.nodes.iter_mut().zip(&peers) {
            node.set_flag("--join", peers.join(","));
            node.set_flag("--peer-listen", peer);
            node.begin_restart();
        }
        originals
    }

    /// Stops all nodes, and gives all but the first a new address.
    fn move_all_but_the_first(&mut self) {
        let status = self.nodes[0].client().get("/v1/cluster").ok();
        let nodes = status["nodes"].as_array().expect("a list");
        let first = nodes.iter().find(|it| it["id"] == status["this_node"]).expect("a member");
        let mut peers = vec![first["peer_addr"].as_str().expect("an address").to_owned()];
        peers.extend(free_ports(self.nodes.len() as u64 - 1).iter().map(ToString::to_string));
        self.nodes.iter_mut().for_each(Server::kill9);
        for (node, peer) in self.nodes.iter_mut().zip(&peers) {
            node.set_flag("--join", peers.join(","));
            node.set_flag("--peer-listen", peer);
        }
    }

    fn run(&self, at: usize, line: &str) -> Output {
        client_of(leasehold_bin(), &self.nodes[at]).args(line.split(' ')).output().expect("it runs")
    }

    #[track_caller]
    fn ok(&self, at: usize, line: &str) -> String {
        let output = self.run(at, line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    #[track_caller]
    fn fails(&self, at: usize, line: &str, part: &str) {
        let output = self.run(at, line);
        let said = text(&output.stderr);
        assert!(!output.status.success() && said.contains(part), "{line}: {said}");
    }

    fn empty(&mut self, at: usize) {
        self.nodes[at].kill9();
        std::fs::remove_dir_all(self.nodes[at].data_dir()).expect("it can be removed");
        self.nodes[at].begin_restart();
    }

    fn until_it_waits_for(&self, at: usize, what: &str) {
        within(TIMEOUT, what, || {
            let answer = self.nodes[at].client().get("/readyz");
            assert_eq!(answer.status, 503);
            answer.json()["detail"].as_str()?.contains(what).then_some(())
        });
    }

    /// The ids of the voters and of the learners.
    fn members(&self, at: usize) -> [Vec<Value>; 2] {
        let cluster = self.nodes[at].client().get("/v1/cluster").ok();
        let nodes = || cluster["nodes"].as_array().expect("a list").iter();
        [true, false].map(|voter| {
            nodes().filter(|it| it["voter"] == voter).map(|it| it["id"].clone()).collect()
        })
    }

    fn token(&self, at: usize, resource: &str) -> u64 {
        let granted = self.ok(at, &format!("acquire {resource} --ttl 1h --output json"));
        serde_json::from_str::<Value>(&granted).expect("JSON")["token"].as_u64().expect("a token")
    }
}

#[test]
fn init_names_a_wrong_advertised_address_and_ends_once_it_is_corrected() {
    let mut pods = Pods::begin(3);
    let wrong = free_ports(1)[0].to_string();
    pods.nodes[2].kill9();
    pods.nodes[2].set_flag("--advertise-peer", &wrong);
    pods.nodes[2].begin_restart();

    let mut command = client_of(leasehold_bin(), &pods.nodes[0]);
    let mut init =
        command.args(["cluster", "init"]).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut said =
        BufReader::new(init.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(said.any(|line| line.contains(&wrong) && line.contains("--advertise-peer")));

    pods.nodes[2].kill9();
    pods.nodes[2].set_flag("--advertise-peer", &pods.first_addresses[2]);
    pods.nodes[2].begin_restart();
    assert_eq!(said.find(|line| line.contains("warning")), None);
    assert!(init.wait().expect("it ends").success());
    assert_eq!(pods.members(0)[0].len(), 3);
}

#[test]
fn init_refuses_nodes_that_advertise_one_address_until_it_is_corrected() {
    let mut pods = Pods::begin(3);
    let [_, copied, own] = <[String; 3]>::try_from(pods.first_addresses.clone()).expect("three");
    pods.nodes[2].kill9();
    pods.nodes[2].set_flag("--advertise-peer", &copied);
    pods.nodes[2].begin_restart();
    for at in 0..3 {
        pods.until_it_waits_for(at, "leasehold cluster init");
        pods.fails(at, "cluster init", &format!("both advertise the peer address {copied}"));
        pods.fails(at, "cluster init", &own);
    }

    pods.nodes[2].kill9();
    pods.nodes[2].set_flag("--advertise-peer", &own);
    pods.nodes[2].begin_restart();
    pods.ok(2, "cluster init");
    assert_eq!(pods.members(0)[0].len(), 3);
}

#[test]
fn only_the_command_bootstraps_a_cluster_and_only_of_nodes_that_all_answer() {
    let mut pods = Pods::begin(3);
    (0..3).for_each(|at| pods.until_it_waits_for(at, "leasehold cluster init"));
    pods.fails(0, "health", "leasehold cluster init");
    assert_eq!(pods.ok(0, "health --live"), "live\n");
    pods.nodes[0]
        .client()
        .post("/v1/cluster/found", &json!({"force": true}))
        .problem(400, "invalid_request");

    pods.nodes[2].kill9();
    pods.fails(0, "cluster init --wait 0s", "no node answers at");
    pods.nodes[2].begin_restart();
    // Two operators at once.
    let outputs = std::thread::scope(|scope| {
        let pods = &pods;
        let threads = [0, 2].map(|at| scope.spawn(move || pods.run(at, "cluster init")));
        threads.map(|thread| thread.join().expect("no panic"))
    });
    assert!(outputs.iter().any(|it| it.status.success()), "{outputs:?}");
    pods.nodes.iter_mut().for_each(Server::ready);
    assert_eq!(pods.ok(1, "health"), "ready\n");
    let members = pods.members(0);
    assert_eq!([members[0].len(), members[1].len()], [3, 0]);
    let tokens = [0, 1, 2].map(|at| pods.token(at, &format!("r{at}")));
    assert_eq!(tokens, [0, 1, 2].map(|nth| tokens[0] + nth));
    pods.fails(1, "cluster init", "belongs to a cluster already");
    pods.fails(1, "cluster replace", "all voters are reachable");

    pods.nodes.iter_mut().for_each(Server::kill9);
    pods.nodes.iter_mut().for_each(Server::begin_restart);
    pods.nodes.iter_mut().for_each(Server::ready);
    assert_eq!(pods.members(2), members, "the ids are in the directories");
}

#[test]
fn an_emptied_node_is_one_learner_and_not_ready_until_one_command_replaces_the_lost_voter() {
    let mut pods = Pods::founded(3);
    let (held, [before, _]) = (pods.token(0, "held"), pods.members(0));
    let mut learners = Vec::new();
    for loses_its_disk in [true, false, true] {
        if loses_its_disk {
            pods.empty(2);
        } else {
            pods.nodes[2].kill9();
            pods.nodes[2].begin_restart();
        }
        pods.until_it_waits_for(2, "leasehold cluster replace");
        let [voters, now] = pods.members(2);
        assert_eq!((&voters, now.len()), (&before, 1));
        learners.extend(now);
    }
    assert!(learners[0] == learners[1] && learners[1] != learners[2], "{learners:?}");
    pods.fails(2, "cluster init", "belongs to a cluster already");
    assert!(!pods.nodes[2].read_log().contains(&format!("node {} is ready", learners[2])));

    assert!(pods.ok(0, "cluster status").contains("run `leasehold cluster replace`"));
    let concern = within(TIMEOUT, "a voter names the learner", || {
        pods.nodes[0].client().concern("learners_waiting")
    });
    assert!(concern["message"].to_string().contains(&learners[2].to_string()), "{concern}");
    let learner = pods.nodes[2].url();
    let both = format!("{},{learner}", pods.nodes[0].url());
    let health = pods.run(0, &format!("health --wait 1m --server {both}"));
    assert!(health.status.success(), "{health:?}");
    assert!(text(&health.stderr).contains(&format!("{learner} is not ready")), "{health:?}");

    pods.ok(0, "cluster replace");
    pods.nodes[2].ready();
    assert_eq!(pods.nodes[0].client().concern("learners_waiting"), None);
    let [voters, none] = pods.members(2);
    assert!(voters.len() == 3 && voters.contains(&learners[2]) && none.is_empty(), "{voters:?}");
    pods.nodes[0].kill9();
    assert!(pods.token(2, "next") > held, "it makes a quorum");
    pods.nodes[2].client().acquire(&ask("held", "rival", 60_000)).problem(409, "held");
}

#[test]
fn emptied_nodes_found_no_cluster_beside_a_survivor_or_in_place_of_it() {
    let mut pods = Pods::founded(3);
    pods.nodes[0].kill9();
    [1, 2].into_iter().for_each(|at| pods.empty(at));
    pods.fails(1, "cluster init --wait 0s", "no node answers at");
    pods.nodes[0].begin_restart();
    pods.fails(1, "cluster init", "belongs to a cluster already");
    pods.fails(0, "cluster replace --wait 0s", "leasehold recover");
    pods.empty(0);
    (0..3).for_each(|at| pods.until_it_waits_for(at, "leasehold cluster init"));
}

/// With five, the confirmed node alone could not bring the others together.
#[test]
fn one_command_moves_all_nodes_with_their_locks() {
    let mut pods = Pods::founded(5);
    let held = pods.token(0, "held");
    let members = pods.members(0);
    pods.fails(0, "cluster confirm-move", "no move to confirm");
    pods.move_all();
    (0..5).for_each(|at| pods.until_it_waits_for(at, "leasehold cluster confirm-move"));
    let concerns = pods.ok(0, "attention");
    assert!(concerns.contains("confirm-move"), "{concerns}");
    pods.nodes[4].kill9();
    pods.fails(0, "cluster confirm-move --wait 0s", "no node answers at");
    pods.nodes[4].begin_restart();

    let said = pods.ok(0, "cluster confirm-move");
    assert!(said.contains("cannot detect original") && !said.contains("not found"), "{said}");
    pods.nodes.iter_mut().for_each(Server::ready);
    assert_eq!(pods.members(3), members);
    assert!(pods.token(3, "next") > held);
    pods.fails(3, "acquire held --client-id rival", "held by");
    for node in &pods.nodes {
        within(TIMEOUT, "its new address is stored", || {
            let answer = node.client().post("/v1/cluster/confirm-move", &json!({}));
            (answer.json()["reason"] == "no_move").then_some(())
        });
    }
    let audit = pods.nodes[3].client().list("audit", 100, "");
    let moves = Vec::from_iter(audit.iter().filter(|it| it["action"] == "confirm_move"));
    assert_eq!(moves.len(), 1, "{audit:?}");
    let addresses = moves[0]["settings"]["peer_addrs"].as_object().expect("they are recorded");
    let is_new = |address: &leasehold_harness::Value| {
        !pods.first_addresses.iter().any(|first| address == first.as_str())
    };
    assert!(addresses.len() == 5 && addresses.values().all(is_new), "{addresses:?}");
}

/// Four of five, so that no quorum forms unless moved nodes meet.
#[test]
fn moved_nodes_find_each_other_through_the_one_that_stays() {
    let mut pods = Pods::founded(5);
    let held = pods.token(0, "held");
    pods.move_all_but_the_first();
    pods.nodes.iter_mut().for_each(Server::begin_restart);
    pods.nodes.iter_mut().for_each(Server::ready);
    pods.nodes[0].kill9();
    assert!(pods.token(1, "next") > held);
}

#[test]
fn a_member_that_has_not_moved_is_not_called_an_original() {
    let mut pods = Pods::founded(5);
    pods.move_all_but_the_first();
    // Two of five have no quorum, so the new address is not stored.
    pods.nodes[..2].iter_mut().for_each(Server::begin_restart);
    pods.until_it_waits_for(1, "a quorum of the 5 voters");
    let answer = pods.nodes[1].client().post("/v1/cluster/confirm-move", &json!({}));
    assert_eq!(answer.json()["reason"], "no_move", "{answer}");
    assert!(answer.json()["detail"].to_string().contains("find each other through it"), "{answer}");
}

#[test]
fn a_move_is_refused_while_an_original_answers_or_most_data_is_missing() {
    let mut pods = Pods::founded(3);
    let mut originals = pods.move_all();
    // The other two copies would make a quorum with the original, as in a move of two nodes.
    [1, 2].into_iter().for_each(|at| pods.empty(at));
    originals[0].begin_restart();
    pods.fails(0, "cluster confirm-move", "an original node may still run");
    originals[0].kill9();
    pods.fails(0, "cluster confirm-move", "a majority of the voters");
    pods.until_it_waits_for(0, "leasehold cluster confirm-move");
}

#[test]
fn a_replacement_that_was_promoted_instead_is_finished_by_a_removal() {
    let mut pods = Pods::founded(3);
    let lost = pods.nodes[2].client().get("/v1/cluster").ok()["this_node"].clone();
    pods.empty(2);
    pods.until_it_waits_for(2, "leasehold cluster replace");
    let [_, learners] = pods.members(2);
    pods.ok(0, &format!("cluster promote {} --wait 1m", learners[0]));
    let removal = format!("cluster remove {lost}");
    eventually("replace names the way out", || {
        text(&pods.run(0, "cluster replace --wait 0s").stderr).contains(&removal)
    });
    pods.ok(0, &removal);
    assert_eq!(pods.members(0).map(|ids| ids.len()), [3, 0]);
}

#[test]
fn one_command_replaces_two_of_five() {
    let mut pods = Pods::founded(5);
    [0, 3].into_iter().for_each(|at| pods.empty(at));
    [0, 3].into_iter().for_each(|at| pods.until_it_waits_for(at, "promotion to voter"));
    assert_eq!(pods.ok(0, "cluster replace").lines().count(), 2);
    [0, 3].into_iter().for_each(|at| pods.nodes[at].ready());
    assert_eq!(pods.members(0).map(|ids| ids.len()), [5, 0]);
}

#[test]
fn a_node_with_a_number_is_replaced_by_the_learner_that_the_operator_names() {
    let mut cluster = crate::nodes().start(3);
    let peer = free_ports(1)[0];
    let new = Server::builder(leasehold_bin()).flag("--node-id", 4).flag("--peer-listen", peer);
    let mut pods = Pods {
        nodes: vec![new.begin()],
        first_addresses: vec![peer.to_string()],
        _key: TempDir::new().expect("a directory"),
    };
    pods.fails(0, "cluster init", "--peers");
    pods.nodes[0].kill9();
    pods.nodes[0].set_flag("--join", cluster.node(1).url());
    pods.nodes[0].restart();
    pods.fails(0, "cluster replace 3 --by 4", "node 3 is reachable");
    cluster.kill9(3);
    pods.fails(0, "cluster replace --wait 0s", "replace 3 --by NODE");
    pods.fails(0, "cluster replace 3 --by 2 --wait 0s", "is not a learner");
    pods.ok(0, "cluster replace 3 --by 4");
    assert_eq!(pods.members(0), [vec![json!(1), json!(2), json!(4)], vec![]]);
}

#[test]
fn initial_members_must_agree_on_a_floor_that_is_certain_and_a_replacement_need_not_know_one() {
    let mut pods = Pods::begin(3);
    let restart_with = |pods: &mut Pods, at: usize, flag: &str, value: &str| {
        pods.nodes[at].set_flag(flag, value);
        pods.empty(at);
    };
    let floor = 1_u64 << 50;
    restart_with(&mut pods, 2, "--token-floor", &floor.to_string());
    pods.fails(0, "cluster init", "the token floor");
    for at in [0, 1] {
        restart_with(&mut pods, at, "--token-floor", &floor.to_string());
    }
    let nowhere = format!("redis://{}", free_ports(1)[0]);
    restart_with(&mut pods, 2, "--fence-url", &nowhere);
    pods.fails(2, "cluster init", "--fence-url number 1");
    pods.ok(0, "cluster init");
    assert!(pods.token(0, "first") > floor);
    pods.nodes[2].ready();
    pods.empty(2);
    pods.until_it_waits_for(2, "cluster replace");
    Pods::begin(1).fails(0, "cluster init", "three nodes or more");
}

#[test]
fn a_node_that_once_ran_alone_does_not_serve_beside_the_cluster_that_it_is_to_join() {
    let mut pods = Pods::founded(3);
    let mut alone = Server::builder(leasehold_bin()).start();
    alone.kill9();
    pods.nodes[2].kill9();
    Files::read(alone.data_dir()).put(pods.nodes[2].data_dir());
    let refused = pods.nodes[2].try_restart().expect_err("it would be a second service");
    assert!(refused.output.contains("clusters would grant the same locks"), "{}", refused.output);
}
