//! Exports `leasehold_build_info` and Prometheus's standard `process_*` metrics.
//!
//! A scrape never counts the open file descriptors by listing them. There is one for each
//! connection, so that would be slow on a busy node. The count comes from the kernel, or on older
//! kernels from a background thread.

use leasehold_util::metrics::Maker;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, IntGauge, IntGaugeVec, Registry, Result};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

const DESCRIPTORS: &str = "/proc/self/fd";
const STATUS: &str = "/proc/self/status";
/// How often a thread lists the descriptors, where the kernel does not report their number.
const LIST_EVERY: Duration = Duration::from_secs(10);

/// Registers the metrics. On a system without `/proc`, only the build and the start time are
/// exported.
pub(crate) fn register(registry: &Registry) -> Result<()> {
    let make = Maker(registry);
    let help = "Always 1; the labels name the release";
    let build: IntGaugeVec = make.gauges("leasehold_build_info", help, &["version", "commit"])?;
    let commit = option_env!("BUILD_COMMIT").unwrap_or("unknown");
    build.with_label_values(&[env!("CARGO_PKG_VERSION"), commit]).set(1);
    let start =
        make.gauge("process_start_time_seconds", "When the process started, in Unix time")?;
    start.set(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed());
    if std::fs::metadata(STATUS).is_err() {
        return Ok(());
    }
    let process = Process {
        cpu: Counter::new("process_cpu_seconds_total", "User and system CPU time")?,
        resident: IntGauge::new("process_resident_memory_bytes", "Resident memory")?,
        mapped: IntGauge::new("process_virtual_memory_bytes", "Address space, mostly unused")?,
        threads: IntGauge::new("process_threads", "Threads of the process")?,
        open: IntGauge::new("process_open_fds", "Open file descriptors")?,
        limit: IntGauge::new("process_max_fds", "The limit of open file descriptors")?,
        scraping: Mutex::new(()),
    };
    if reported_descriptors().is_none() {
        let open = process.open.clone();
        std::thread::Builder::new()
            .name("descriptors".to_owned())
            .spawn(move || list_descriptors(&open))?;
    }
    registry.register(Box::new(process))
}

/// The number of open descriptors, which Linux 6.2 and later report as the size of `/proc/self/fd`.
/// Returns `None` on older kernels.
fn reported_descriptors() -> Option<u64> {
    std::fs::metadata(DESCRIPTORS).ok().map(|dir| dir.len()).filter(|count| *count > 0)
}

fn list_descriptors(open: &IntGauge) {
    loop {
        if let Ok(entries) = std::fs::read_dir(DESCRIPTORS) {
            open.set(entries.count() as i64);
        }
        std::thread::sleep(LIST_EVERY);
    }
}

struct Process {
    cpu: Counter,
    resident: IntGauge,
    mapped: IntGauge,
    threads: IntGauge,
    open: IntGauge,
    limit: IntGauge,
    /// Held during a refresh, because two concurrent scrapes would add the same CPU time twice.
    scraping: Mutex<()>,
}

impl Process {
    fn all(&self) -> [&dyn Collector; 6] {
        [&self.cpu, &self.resident, &self.mapped, &self.threads, &self.open, &self.limit]
    }

    /// Reads the current values. A gauge keeps its previous value if the new one cannot be read,
    /// for example because no file descriptor is free.
    fn refresh(&self) {
        let _scraping = self.scraping.lock();
        let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        self.cpu.inc_by((cpu.as_secs_f64() - self.cpu.get()).max(0.0));
        let status = std::fs::read(STATUS).unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| -> Option<u64> {
            let rest = status.lines().find_map(|line| line.strip_prefix(name))?;
            rest.split_whitespace().next()?.parse().ok()
        };
        for (gauge, value) in [
            (&self.resident, field("VmRSS:").map(|kib| kib << 10)),
            (&self.mapped, field("VmSize:").map(|kib| kib << 10)),
            (&self.threads, field("Threads:")),
            (&self.open, reported_descriptors()),
            (&self.limit, getrlimit(Resource::Nofile).current),
        ] {
            if let Some(value) = value {
                gauge.set(value.cast_signed());
            }
        }
    }
}

impl Collector for Process {
    fn desc(&self) -> Vec<&Desc> {
        self.all().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.refresh();
        self.all().into_iter().flat_map(Collector::collect).collect()
    }
}
