//! What a node may have to live with: busy neighbours and a CPU limit. Each ends on drop.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;

/// Half a core, in the period that container runtimes use.
const QUOTA_US: u32 = 50_000;
const PERIOD_US: u32 = 100_000;

/// Keeps every core busy. To the scheduler a thread is as good as a process, and it cannot outlive us.
pub(super) struct BusyCores {
    _alive: Arc<()>,
}

impl BusyCores {
    pub(super) fn start() -> anyhow::Result<Self> {
        let alive = Arc::new(());
        for _ in 0..std::thread::available_parallelism()?.get() {
            let alive = Arc::downgrade(&alive);
            std::thread::spawn(move || {
                while alive.strong_count() > 0 {
                    // Not `spin_loop`, at which a hypervisor may take the core away.
                    std::hint::black_box(());
                }
            });
        }
        Ok(Self { _alive: alive })
    }
}

/// A control group with a quota of CPU time. Its processes must end before it is dropped.
pub(super) struct CpuLimit(PathBuf);

impl CpuLimit {
    pub(super) fn create() -> anyhow::Result<Self> {
        let root = Path::new("/sys/fs/cgroup");
        let (parent, settings) = if root.join("cgroup.controllers").exists() {
            // In version 2, a group with processes, such as ours, cannot limit its children.
            (root.to_owned(), vec![("cpu.max", format!("{QUOTA_US} {PERIOD_US}"))])
        } else {
            let settings = [("cpu.cfs_period_us", PERIOD_US), ("cpu.cfs_quota_us", QUOTA_US)];
            (root.join("cpu"), settings.map(|(file, us)| (file, us.to_string())).into())
        };
        let group = parent.join(format!("leasehold-load-{}", std::process::id()));
        fs::create_dir(&group)
            .with_context(|| format!("create {}, which needs root", group.display()))?;
        let limit = Self(group);
        for (file, value) in settings {
            fs::write(limit.0.join(file), value).with_context(|| format!("set {file}"))?;
        }
        Ok(limit)
    }

    /// The start of a command line that runs the rest in the group. A node looks for a limit only when
    /// it starts.
    pub(super) fn wrapper(&self) -> Vec<String> {
        let members = self.0.join("cgroup.procs").display().to_string();
        ["sh", "-ec", r#"echo $$ >"$0"; exec "$@""#, &members].map(String::from).into()
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        // If it stays, the next run fails to create it, and says so.
        let _ = fs::remove_dir(&self.0);
    }
}
