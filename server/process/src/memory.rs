//! The memory limit of the process's control group, and how to live within a small one.

use std::fs::read_to_string;
use std::path::Path;

/// The lowest limit of the group and of those above it, in bytes.
#[must_use]
pub fn limit() -> Option<usize> {
    limit_of(&read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// The allocator asks for huge pages, of which each thread then fills several: 30 MiB in all.
pub fn avoid_huge_pages() {
    crate::platform::avoid_huge_pages();
}

/// A container may see its own group as the root, under the name that the host has for it. Then
/// only the last ancestor exists.
fn limit_of(groups: &str, root: &Path) -> Option<usize> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let names: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            "memory" => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let dirs = Path::new(group).ancestors().map(|group| root.join(controllers).join(group));
        let files = dirs.flat_map(|dir| names.iter().map(move |name| dir.join(name)));
        files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("it is made");
            std::fs::write(path, text).expect("it is written");
        }
        limit_of(groups, root.path())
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
    }
}
