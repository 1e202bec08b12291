//! The README's table: rate, P99, failover and memory against etcd.

use crate::requirement::Ratio;

/// Picks Leasehold's figure and etcd's.
type Pick = fn(&Ratio) -> Option<[f64; 2]>;

/// The title, the name of the ratio, its figures, and their decimals.
const ROWS: [(&str, &str, Pick, usize); 7] = [
    ("cycles per second, one node", "etcd@64", rates, 0),
    ("cycles per second, three nodes", "three-leader", rates, 0),
    ("P99 of a cycle, three nodes, ms", "three-leader", p99_ms, 1),
    ("failover if the leader is killed, s", "failover-etcd", costs, 2),
    ("failover if it freezes, s", "frozen-etcd", costs, 2),
    ("memory with 100,000 locks, each with its own lease, MiB", "memory-own-leases", costs, 0),
    ("the same if etcd's locks share leases", "memory", costs, 0),
];

/// Prints the rows that this run has measured.
pub(super) fn print(ratios: &[Ratio]) {
    let mut rows = String::new();
    for (title, name, pick, digits) in ROWS {
        let ratio = ratios.iter().find(|ratio| ratio.name == name);
        if let Some([ours, theirs]) = ratio.and_then(pick) {
            rows += &format!("| {title} | {ours:.digits$} | {theirs:.digits$} |\n");
        }
    }
    if !rows.is_empty() {
        println!("\n| | Leasehold | etcd |\n| --- | --- | --- |\n{rows}");
    }
}

fn rates(ratio: &Ratio) -> Option<[f64; 2]> {
    Some(ratio.sides.as_ref()?.each_ref().map(|side| side.per_second))
}

fn p99_ms(ratio: &Ratio) -> Option<[f64; 2]> {
    Some(ratio.sides.as_ref()?.each_ref().map(|side| side.p99.as_secs_f64() * 1_000.0))
}

fn costs(ratio: &Ratio) -> Option<[f64; 2]> {
    ratio.costs
}
