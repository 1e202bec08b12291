//! Measures a node with many locks: restart time, memory, and the slowdown of cycles and reads.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use leasehold_harness::{Client, Server, ask, json, with};
use serde_json::Value;

use crate::drive::Service;
use crate::figures::{Figures, alternate, ratio};
use crate::{Million, reads};

const CONNECTIONS: usize = 64;
const FILLERS: u64 = 8;
const BATCH: u64 = 256;
const FEW: u64 = 800;
/// Far more than one slow commit needs, so that a lasting overload ends as an error.
const ATTEMPTS: u32 = 20;

pub(crate) async fn run(args: &Million) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let mut full = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let started = Instant::now();
    fill(full.addr(), args.locks);
    println!("{} locks acquired in {:.1} s", args.locks, started.elapsed().as_secs_f64());
    println!("resident memory when filled: {} MiB", resident_mib(full.pid())?);

    full.kill9();
    let killed = Instant::now();
    full.restart();
    let ready = killed.elapsed().as_secs_f64();
    fill_with(full.addr(), 1, |_| ("million/first".to_owned(), "m0".to_owned()));
    let granted = killed.elapsed().as_secs_f64();
    println!("ready {ready:.2} s after the restart, first grant after {granted:.2} s");
    let sample = full.client().lock(&name(args.locks / 2));
    ensure!(sample["state"] == "held", "a lock was lost: {sample}");

    let empty = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let time = Duration::from_secs_f64(args.seconds);
    let cycles = async |server: &&Server| Service::of(server).cycles(CONNECTIONS, time).await;
    let runs = alternate(&[&full, &empty], args.rounds, cycles).await?;
    let (on_full, on_empty) = (&runs[0], &runs[1]);
    let memory = resident_mib(full.pid())?;
    let slower = ratio(on_empty, on_full);
    println!("full   {}", Figures::middle(on_full));
    println!("empty  {}", Figures::middle(on_empty));
    println!("a cycle takes {slower} times that of an empty node");
    println!("resident memory after the runs: {memory} MiB");

    // With the probes that `reads` adds, this node holds 1,000 locks.
    let few = empty;
    fill_with(few.addr(), FEW, |i| (name(i), format!("m{}", i % reads::CLIENTS)));
    let reads = reads::compare(full.addr(), few.addr()).await?;
    println!("the slowest read takes {reads} times what it takes among 1,000 locks");

    ensure!(args.ready_within.is_none_or(|most| ready <= most), "ready too late");
    ensure!(args.memory_below.is_none_or(|most| memory < most), "too much memory");
    ensure!(args.slower_at_most.is_none_or(|most| slower.median <= most), "too slow when full");
    ensure!(args.reads_at_most.is_none_or(|most| reads.median <= most), "reads too slow when full");
    Ok(())
}

pub(crate) fn name(i: u64) -> String {
    format!("million/lock-{i:07}")
}

fn fill(addr: SocketAddr, locks: u64) {
    fill_with(addr, locks, |i| (name(i), format!("m{}", i % 1_000)));
}

/// Acquires `locks` locks for a day each, in full batches over a few connections. `names` gives the
/// resource and the client.
pub(crate) fn fill_with(
    addr: SocketAddr,
    locks: u64,
    names: impl Fn(u64) -> (String, String) + Sync,
) {
    let acquire = |i| {
        let (resource, client) = names(i);
        with(ask(&resource, &client, 86_400_000), json!({"op": "acquire"}))
    };
    let work = |filler: u64| {
        let mut client = Client::new(addr);
        for start in (filler * BATCH..locks).step_by((FILLERS * BATCH) as usize) {
            let operations = (start..locks.min(start + BATCH)).map(acquire).collect();
            send_until_granted(&mut client, operations);
        }
    };
    std::thread::scope(|scope| (0..FILLERS).for_each(|n| drop(scope.spawn(move || work(n)))));
}

/// The fillers send all that the node can take, so it sheds some acquires after a slow commit.
fn send_until_granted(client: &mut Client, mut acquires: Vec<Value>) {
    for _ in 0..ATTEMPTS {
        let results = client.batch(&acquires);
        let mut shed = Vec::new();
        let mut pause_ms = 0;
        for (acquire, result) in acquires.into_iter().zip(results) {
            let problem = &result["problem"];
            if problem["code"] == "overloaded" {
                shed.push(acquire);
                pause_ms = pause_ms.max(problem["retry_after_ms"].as_u64().unwrap_or_default());
            } else {
                assert_eq!(result["status"], 200, "{result}");
            }
        }
        if shed.is_empty() {
            return;
        }
        acquires = shed;
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
    panic!("the node has shed an acquire {ATTEMPTS} times");
}

pub(crate) fn resident_mib(pid: u32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kib / 1024)
}
