//! Counts the instructions and allocations of a cycle under Callgrind, which noise disturbs little.
//!
//! Two servers do different numbers of cycles from their start to their end. The difference has no
//! start or shutdown in it, and includes the history that a node writes late. The kernel is not counted.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use leasehold_harness::{Server, Value, json};
use tempfile::TempDir;

use crate::connection::Connection;
use crate::figures::Spread;
use crate::leasehold::Leasehold;
use crate::requirement::{self, Ratio, Requirement};

/// The cycles of the short and of the long run.
const CYCLES: [usize; 2] = [1_024, 5_120];
/// The calls in a combined request. The Rust client sends about so many for 64 workers.
const COMBINED_CALLS: usize = 32;
/// So long that nothing ends under Callgrind.
const TIME_MS: u64 = 60_000;
/// Rust's allocations all go through these.
const ALLOCATORS: [&str; 8] = [
    "mi_wmalloc_small",
    "mi_wzalloc_small",
    "mi_malloc",
    "mi_zalloc",
    "mi_realloc",
    "mi_malloc_aligned",
    "mi_zalloc_aligned",
    "mi_realloc_aligned",
];
/// Callgrind counts each byte of `rep stosb` and `rep movsb` as an instruction, which overrates a
/// large `memset` about thirty times. With these thresholds glibc uses its loops.
const WITHOUT_REP: &str =
    "glibc.cpu.x86_rep_stosb_threshold=1000000000:glibc.cpu.x86_rep_movsb_threshold=1000000000";
/// Everything takes about fifty times as long under Callgrind.
const STOP_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A build of the server with symbols, as the profile `dist` makes it.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// A build to compare it with.
    #[arg(long)]
    before: Option<PathBuf>,
    /// All data goes below this directory. In memory, the disk does not decide the size of a commit.
    #[arg(long, default_value = "/dev/shm")]
    dir: PathBuf,
    /// Send combined calls, as the clients do: independent batches of 32, with request ids and waits.
    #[arg(long)]
    combined: bool,
    /// With `--combined` the default is 2.
    #[arg(long, default_value_t = 16, default_value_if("combined", "true", "2"))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1_024))]
    connections: u16,
    /// Keeps the profile of the long run in this file, for `callgrind_annotate`.
    #[arg(long)]
    profile: Option<PathBuf>,
    /// The highest value of a figure: `instructions=100000` or `allocations=60`.
    #[arg(long)]
    at_most: Vec<Requirement>,
}

impl Args {
    fn calls_a_request(&self) -> usize {
        if self.combined { COMBINED_CALLS } else { 1 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Counts {
    instructions: f64,
    allocations: f64,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let calls = if args.combined { "combined" } else { "single" };
    println!(
        "acquire + release, {calls} calls on {} connections, for each cycle",
        args.connections
    );
    let now = per_cycle(args, &args.leasehold_bin, args.profile.as_deref()).await?;
    println!("now     {:>8.0} instructions {:>6.1} allocations", now.instructions, now.allocations);
    if let Some(binary) = &args.before {
        let Counts { instructions, allocations } = per_cycle(args, binary, None).await?;
        println!("before  {instructions:>8.0} instructions {allocations:>6.1} allocations");
        let ratios = (now.instructions / instructions, now.allocations / allocations);
        println!("ratio   {:>8.2} {:>19.2}", ratios.0, ratios.1);
    }
    let figures = [("instructions", now.instructions), ("allocations", now.allocations)];
    let figures = figures.map(|(name, count)| Ratio::new(name, Spread::of([count])));
    requirement::judge_at_most(&args.at_most, &figures)
}

async fn per_cycle(args: &Args, binary: &Path, keep: Option<&Path>) -> anyhow::Result<Counts> {
    ensure!(binary.is_file(), "{} is not a file", binary.display());
    let at_once = usize::from(args.connections) * args.calls_a_request();
    let few = CYCLES[0].div_ceil(at_once);
    let many = few + (CYCLES[1] - CYCLES[0]).div_ceil(at_once);
    let short = read(&profile(args, binary, few).await?)?;
    let text = profile(args, binary, many).await?;
    if let Some(path) = keep {
        std::fs::write(path, &text).with_context(|| format!("writing {}", path.display()))?;
    }
    let long = read(&text)?;
    let cycles = ((many - few) * at_once) as f64;
    Ok(Counts {
        instructions: (long.instructions - short.instructions) / cycles,
        allocations: (long.allocations - short.allocations) / cycles,
    })
}

/// Returns Callgrind's output for a server on which each connection has acquired and released `times`.
async fn profile(args: &Args, binary: &Path, times: usize) -> anyhow::Result<String> {
    let version = std::process::Command::new("valgrind").arg("--version").output();
    version.context("cannot run valgrind; on Debian: apt-get install valgrind")?;
    let home = TempDir::new()?;
    let output = home.path().join("callgrind.out");
    let to_output = format!("--callgrind-out-file={}", output.display());
    let valgrind = ["valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", &to_output];
    let mut server = Server::builder(binary)
        .inside(&args.dir)
        .env("GLIBC_TUNABLES", Path::new(WITHOUT_REP))
        // A machine with more cores would spread the connections over more threads.
        .flag("--http-workers", 2)
        .through(valgrind.map(String::from).into())
        .start();
    let clients = 0..usize::from(args.connections);
    if args.combined {
        try_join_all(clients.map(|nth| cycle_combined(server.addr(), nth, times))).await?;
    } else {
        try_join_all(clients.map(|nth| cycle(server.addr(), nth, times))).await?;
    }
    server.begin_stop();
    let status = server.finish_stop(STOP_WITHIN);
    ensure!(status.success(), "the server ended with {status}: {}", server.read_log());
    Ok(std::fs::read_to_string(output)?)
}

async fn cycle(addr: SocketAddr, client: usize, times: usize) -> anyhow::Result<()> {
    let mut session = Leasehold::open(addr, vec![format!("bench/run/{client}")], client).await?;
    for _ in 0..times {
        let tokens = session.lock().await?;
        session.unlock(&tokens).await?;
    }
    Ok(())
}

/// The batches are made here, because the size of a real client's batches depends on timing.
async fn cycle_combined(addr: SocketAddr, flight: usize, times: usize) -> anyhow::Result<()> {
    let mut connection = Connection::open(addr).await?;
    let names: Vec<_> =
        (0..COMBINED_CALLS).map(|nth| format!("bench/run/{flight}-{nth}")).collect();
    for _ in 0..times {
        let mut acquires = Vec::new();
        for name in &names {
            acquires.push(json!({
                "op": "acquire",
                "timeout_ms": TIME_MS,
                "resource": name,
                "client_id": "combiner",
                "ttl_ms": TIME_MS,
                "wait_ms": TIME_MS / 2,
                "request_id": leasehold_client::new_request_id()?,
            }));
        }
        let granted = send_combined(&mut connection, acquires).await?;
        let release = |(name, result): (&String, Value)| {
            let token = &result["grant"]["token"];
            json!({"op": "release", "timeout_ms": TIME_MS, "resource": name, "token": token})
        };
        send_combined(&mut connection, names.iter().zip(granted).map(release).collect()).await?;
    }
    Ok(())
}

/// Returns the results. A refused call would be cheaper than a served one, so it is an error.
async fn send_combined(
    connection: &mut Connection,
    calls: Vec<Value>,
) -> anyhow::Result<Vec<Value>> {
    let batch = json!({"independent": true, "operations": calls});
    let mut answer: Value = connection.call("/v1/batch", &batch).await?;
    let results: Vec<Value> = serde_json::from_value(answer["results"].take())?;
    for result in &results {
        ensure!(result["status"] == 200, "a combined call was not served: {result}");
    }
    Ok(results)
}

/// Reads Callgrind's format. It names a function once, as `fn=(7) name`, and then by `(7)` alone.
fn read(profile: &str) -> anyhow::Result<Counts> {
    let mut counts = Counts::default();
    let mut allocators = HashSet::new();
    let mut calls_allocator = false;
    for line in profile.lines() {
        if let Some(total) = line.strip_prefix("totals: ") {
            counts.instructions = total.trim().parse()?;
        }
        match line.split_once('=') {
            Some(("fn" | "cfn", function)) => {
                let (number, name) = function.split_once(' ').unwrap_or((function, ""));
                if ALLOCATORS.contains(&name) {
                    allocators.insert(number);
                }
                calls_allocator = allocators.contains(number);
            }
            Some(("calls", calls)) if calls_allocator => {
                counts.allocations += calls.split(' ').next().unwrap_or_default().parse::<f64>()?;
            }
            _ => {}
        }
    }
    ensure!(counts.allocations > 0.0, "the binary has no symbols: build it with --profile dist");
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_an_allocator_are_counted_under_its_name_and_its_number() {
        let profile = "fn=(1) main\n3 10\ncfn=(2) mi_malloc_aligned\ncalls=4 0\n3 80\n\
                       cfn=(3) mi_free\ncalls=9 0\n3 90\nfn=(3)\ncfn=(2)\ncalls=1 0\ntotals: 180\n";
        assert_eq!(read(profile).ok(), Some(Counts { instructions: 180.0, allocations: 5.0 }));
        assert!(read("fn=(1) 0x00001234\ntotals: 180\n").is_err());
    }
}
