//! The release and the resources of the process, in `/metrics`.

use std::time::SystemTime;

use leasehold_harness::eventually;

use crate::server;

#[test]
fn a_node_reports_its_release_start_and_resources() {
    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let (before, server) = (now(), server());
    let mut client = server.client();
    let scrape = client.get("/metrics");
    assert_eq!(scrape.total("leasehold_build_info", &[("version", env!("CARGO_PKG_VERSION"))]), 1);
    assert!((before..=now()).contains(&scrape.metric("process_start_time_seconds ")));
    let mapped = scrape.metric("process_virtual_memory_bytes ");
    assert!((4 << 20..mapped).contains(&scrape.metric("process_resident_memory_bytes ")));
    assert!(scrape.metric("process_threads ") > 2);
    let text = String::from_utf8_lossy(&scrape.body);
    let cpu = text.lines().find_map(|line| line.strip_prefix("process_cpu_seconds_total "));
    assert!(cpu.expect("a series").parse::<f64>().expect("a number") > 0.0);

    let mut others: Vec<_> = (0..200).map(|_| server.client()).collect();
    others.iter_mut().for_each(|other| drop(other.get("/livez")));
    let expected = scrape.metric("process_open_fds ") + 190..scrape.metric("process_max_fds ");
    eventually("connections count", || expected.contains(&client.metric("process_open_fds ")));
}

#[test]
#[cfg(all(target_os = "linux", not(leasehold_portable)))]
fn a_node_with_large_caches_avoids_huge_pages() {
    let server = crate::configured().flag("--cache-bytes", 176 << 20).start();
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("it runs");
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
