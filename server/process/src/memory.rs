//! The memory limit of the process's control group, and how much of it is in use.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Version 1 writes "no limit" as a number above this.
const UNLIMITED: u64 = 1 << 62;
/// What the kernel keeps for an idle socket.
const SOCKET_BYTES: u64 = 4 << 10;

/// Where a version of control groups keeps its figures.
#[derive(Debug)]
struct Version {
    limit_files: &'static [&'static str],
    /// The lines of `memory.stat` that the kernel cannot reclaim without swap.
    unreclaimable: &'static [&'static str],
    /// What those lines lack for each socket.
    socket_bytes: u64,
}

/// Its one figure for the kernel's memory includes caches of any size, so it is of no use.
const FIRST: Version = Version {
    limit_files: &["memory.limit_in_bytes"],
    unreclaimable: &["total_rss", "total_shmem"],
    socket_bytes: SOCKET_BYTES,
};
const SECOND: Version = Version {
    limit_files: &["memory.max", "memory.high"],
    unreclaimable: &["anon", "shmem", "sock", "slab_unreclaimable", "kernel_stack", "pagetables"],
    socket_bytes: 0,
};

/// A control group with a memory limit.
#[derive(Debug)]
pub struct Group {
    dir: PathBuf,
    version: &'static Version,
}

impl Group {
    /// Of the process's group and those above it, the one with the lowest limit.
    #[must_use]
    pub fn tightest() -> Option<Self> {
        Self::tightest_of(&read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
    }

    /// A container may see its own group as the root, under the name that the host has for it. Then
    /// only the last ancestor exists.
    fn tightest_of(groups: &str, root: &Path) -> Option<Self> {
        let hierarchies = groups.lines().filter_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
            let version = match controllers {
                "" => &SECOND,
                "memory" => &FIRST,
                _ => return None,
            };
            let mount = root.join(controllers);
            Some(Path::new(group).ancestors().map(move |it| Self { dir: mount.join(it), version }))
        });
        hierarchies.flatten().filter(|group| group.limit().is_some()).min_by_key(Self::limit)
    }

    /// Its present limit, in bytes.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        let files = self.version.limit_files.iter().map(|name| self.dir.join(name));
        let limits = files.filter_map(|file| read_to_string(file).ok()?.trim().parse::<u64>().ok());
        limits.min().filter(|limit| *limit < UNLIMITED)
    }

    /// The bytes that its processes use without the page cache, while so many `sockets` are open.
    #[must_use]
    pub fn used(&self, sockets: u64) -> Option<u64> {
        let bytes = sum_of_lines(&self.dir.join("memory.stat"), self.version.unreclaimable)?;
        Some(bytes + sockets * self.version.socket_bytes)
    }
}

/// As [`Group::used`], for this process alone. Only Linux tells.
#[must_use]
pub fn used_by_process(sockets: u64) -> Option<u64> {
    let kib = sum_of_lines(Path::new("/proc/self/status"), &["RssAnon:", "RssShmem:", "VmPTE:"])?;
    Some(kib * 1_024 + sockets * SOCKET_BYTES)
}

/// The allocator asks for huge pages, of which each thread then fills several: 30 MiB in all.
pub fn avoid_huge_pages() {
    crate::platform::avoid_huge_pages();
}

/// Adds up the numbers that follow these names.
fn sum_of_lines(file: &Path, names: &[&str]) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let numbers = text.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|name| names.contains(name))?;
        words.next()?.parse::<u64>().ok()
    });
    Some(numbers.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root_with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("it is made");
            std::fs::write(path, text).expect("it is written");
        }
        root
    }

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        Group::tightest_of(groups, root_with(files).path())?.limit()
    }

    #[test]
    fn the_use_is_that_of_the_limited_group_without_what_the_kernel_can_reclaim() {
        let root = root_with(&[
            ("a/memory.max", "900\n"),
            ("a/memory.stat", "anon 1\nfile 99\nshmem 2\nsock 4\nanon_thp 1\nslab_reclaimable 9\n"),
            ("a/b/memory.stat", "anon 1\n"),
            ("memory/memory.limit_in_bytes", "900\n"),
            ("memory/memory.stat", "rss 1\ntotal_cache 99\ntotal_rss 2\ntotal_shmem 4\n"),
        ]);
        let used = |groups| Group::tightest_of(groups, root.path())?.used(1);
        assert_eq!(used("0::/a/b\n"), Some(7));
        assert_eq!(used("4:memory:/\n"), Some(6 + SOCKET_BYTES));
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_both_versions() {
        let unit =
            [("a/b/memory.max", "max\n"), ("a/memory.max", "900\n"), ("c/memory.max", "1\n")];
        assert_eq!(limit_with("0::/a/b\n", &unit), Some(900));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "9\n"), ("memory.high", "7\n")]), Some(7));
        let container = [("memory/memory.limit_in_bytes", "512\n")];
        assert_eq!(limit_with("5:cpu:/x\n4:memory:/docker/a:b\n0::/\n", &container), Some(512));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "max\n")]), None);
        let unlimited = [("memory/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(limit_with("4:memory:/\n", &unlimited), None);
    }
}
