//! A holder that can reach a quorum keeps its lock.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use leasehold_harness::Relays;

use super::{EARLY_ELECTION, apart, has_logged, wait_until_measured};
use crate::job::Job;
use crate::nodes;

#[test]
fn under_wan_default_jobs_outlive_the_machine_of_the_leader() {
    let (cluster, _relays) = apart(80);
    wait_until_measured(&cluster);
    let mut servers = cluster.addresses();
    let jobs = ["a", "b", "c"].map(|resource| {
        servers.rotate_left(1);
        Job::start(resource, &servers)
    });
    cluster.node(cluster.leader()).freeze();
    thread::sleep(Job::TTL);
    jobs.into_iter().for_each(Job::finish);
    assert!(has_logged(&cluster, EARLY_ELECTION));
}

#[test]
fn behind_one_address_a_job_leaves_the_node_that_is_cut_off() {
    let relays = Relays::start(3, Duration::ZERO);
    let cluster = nodes().behind(&relays).start(3);
    let follower = cluster.follower();
    let turns = std::iter::once(follower).chain(cluster.others(follower));
    let job = Job::start("r", &[round_robin(turns.map(|id| cluster.node(id).addr()).collect())]);
    relays.refuse(follower);
    thread::sleep(Job::TTL);
    job.finish();
}

/// Starts a TCP load balancer without health checks.
fn round_robin(servers: Vec<SocketAddr>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || -> io::Result<()> {
        for (client, server) in listener.incoming().zip(servers.iter().cycle()) {
            let (client, server) = (client?, TcpStream::connect(server)?);
            pass_on(client.try_clone()?, server.try_clone()?);
            pass_on(server, client);
        }
        Ok(())
    });
    address
}

fn pass_on(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
}
