//! The memory of the machine and the limit of the process's control group, and how much is in use.

use std::cmp::Reverse;
use std::ffi::{CString, OsStr, OsString};
use std::fs::read_to_string;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// Version 1 writes "no limit" as a number above this.
const UNLIMITED: u64 = 1 << 62;
/// What the kernel keeps for an idle socket.
const SOCKET_BYTES: u64 = 4 << 10;
/// By default, mimalloc keeps partly used pages for each thread, and freed memory for a second. With
/// 30,000 locks and backups, that takes over 20 MiB more than with these variables.
const THRIFTY_ALLOCATOR: [(&str, &str); 4] = [
    ("MIMALLOC_PURGE_DELAY", "0"),
    ("MIMALLOC_PAGE_FULL_RETAIN", "0"),
    ("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1"),
    ("MIMALLOC_GENERIC_COLLECT", "500"),
];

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
const CGROUP_V1: Version = Version {
    limit_files: &["memory.limit_in_bytes"],
    unreclaimable: &["total_rss", "total_shmem"],
    socket_bytes: SOCKET_BYTES,
};
const CGROUP_V2: Version = Version {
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
    /// Of the process's group and those above it, the one with the lowest limit. If several have that
    /// limit, it is the outermost, whose use includes that of the others.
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
                "" => &CGROUP_V2,
                "memory" => &CGROUP_V1,
                _ => return None,
            };
            let mount = root.join(controllers);
            Some(Path::new(group).ancestors().map(move |it| Self { dir: mount.join(it), version }))
        });
        let limited = hierarchies.flatten().filter(|group| group.limit().is_some());
        // Unlike `min_by_key`, this returns the last of equal elements.
        limited.max_by_key(|group| Reverse(group.limit()))
    }

    /// Its present limit, in bytes.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        let files = self.version.limit_files.iter().map(|name| self.dir.join(name));
        let limits = files.filter_map(|file| read_to_string(file).ok()?.trim().parse::<u64>().ok());
        // In version 1, this line shows the limit of a parent that a container cannot see, as under ECS.
        let inherited = sum_of_lines(&self.dir.join("memory.stat"), &["hierarchical_memory_limit"]);
        limits.chain(inherited).min().filter(|limit| *limit < UNLIMITED)
    }

    /// The bytes that its processes use without the page cache, while so many `sockets` are open.
    #[must_use]
    pub fn used(&self, sockets: u64) -> Option<u64> {
        let bytes = sum_of_lines(&self.dir.join("memory.stat"), self.version.unreclaimable)?;
        Some(bytes + sockets * self.version.socket_bytes)
    }
}

/// The memory of the machine, in bytes. Only Linux tells.
#[must_use]
pub fn of_machine() -> Option<u64> {
    Some(sum_of_lines(Path::new("/proc/meminfo"), &["MemTotal:"])? * 1_024)
}

/// As [`Group::used`], for this process alone. Only Linux tells.
#[must_use]
pub fn used_by_process(sockets: u64) -> Option<u64> {
    Some(kib_in_status(Path::new("/proc/self/status"))? * 1_024 + sockets * SOCKET_BYTES)
}

/// gVisor tells only the whole resident size, which includes the program's code.
fn kib_in_status(file: &Path) -> Option<u64> {
    let unreclaimable = sum_of_lines(file, &["RssAnon:", "RssShmem:", "VmPTE:"]);
    unreclaimable.or_else(|| sum_of_lines(file, &["VmRSS:"]))
}

/// The allocator asks for huge pages, of which each thread then fills several: 30 MiB in all.
pub fn avoid_huge_pages() {
    crate::platform::avoid_huge_pages();
}

/// Replaces this process with the same program and an allocator that keeps less memory. The allocator
/// reads its variables before `main`, and only unsafe code could change them later. Returns if they
/// are all set already, or on failure. `loader_words` go before the program's arguments.
///
/// Call it before anything is read that cannot be read twice, such as settings from a pipe.
pub fn restart_with_thrifty_allocator(loader_words: Vec<OsString>) {
    let missing = THRIFTY_ALLOCATOR.iter().filter(|(name, _)| std::env::var_os(name).is_none());
    let missing: Vec<_> = missing.map(|(name, value)| (name.into(), value.into())).collect();
    let Ok(program) = std::env::current_exe() else { return };
    let c_string = |text: OsString| CString::new(text.into_vec()).expect("it was a C string");
    if missing.is_empty() {
        // The restart has named the process after `program`, with links resolved. `pkill` needs the
        // name by which it was called.
        let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        called.file_name().inspect(|name| crate::platform::name_process(&c_string(name.into())));
        return;
    }
    let mut words: Vec<_> = std::env::args_os().map(c_string).collect();
    words.splice(1..1, loader_words.into_iter().map(c_string));
    let variables = std::env::vars_os().chain(missing);
    let variables = variables.map(|(name, value)| c_string([name, value].join(OsStr::new("="))));
    // After a failure, `Command::exec` would leave SIGPIPE fatal.
    let _ = nix::unistd::execve(&c_string(program.into()), &words, &variables.collect::<Vec<_>>());
}

/// Adds up the numbers that follow these names; `None` if the file has none of them.
fn sum_of_lines(file: &Path, names: &[&str]) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let numbers = text.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|name| names.contains(name))?;
        words.next()?.parse::<u64>().ok()
    });
    numbers.reduce(u64::saturating_add)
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
    fn the_limit_of_a_parent_counts_whether_the_process_can_see_that_group_or_not() {
        let hidden = [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/memory.stat", "hierarchical_memory_limit 512\ntotal_rss 2\n"),
        ];
        assert_eq!(limit_with("4:memory:/ecs/task/container\n", &hidden), Some(512));

        let root = root_with(&[
            ("memory/task/memory.stat", "hierarchical_memory_limit 512\ntotal_rss 30\n"),
            ("memory/task/node/memory.stat", "hierarchical_memory_limit 512\ntotal_rss 2\n"),
        ]);
        let group = Group::tightest_of("4:memory:/task/node\n", root.path()).expect("a group");
        assert_eq!(group.used(0), Some(30));
    }

    #[test]
    fn without_the_anonymous_memory_the_whole_resident_size_counts() {
        let root = root_with(&[
            ("linux", "VmRSS:\t 90 kB\nRssAnon:\t 60 kB\nRssFile:\t 30 kB\nVmPTE:\t 1 kB\n"),
            ("gvisor", "VmSize:\t500 kB\nVmRSS:\t90 kB\nVmData:\t70 kB\n"),
        ]);
        assert_eq!(kib_in_status(&root.path().join("linux")), Some(61));
        assert_eq!(kib_in_status(&root.path().join("gvisor")), Some(90));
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
