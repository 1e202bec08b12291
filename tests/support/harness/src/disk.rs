//! A small private file system that a test can fill.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tempfile::TempDir;

use crate::wait::eventually;

/// A mount that ends on drop. Drop the servers that use it first.
#[derive(Debug)]
pub struct Disk {
    mount_point: TempDir,
}

impl Disk {
    /// Mounts a disk of this size. Panics without permission: a skipped test would prove nothing.
    #[track_caller]
    pub fn mount(bytes: u64) -> Self {
        let options = format!("size={bytes},mode=777");
        Self::mount_with(&["-t", "tmpfs", "-o", &options, "leasehold-test"])
    }

    /// Like `mount`, but `ext3` or `ext4` on a loop device.
    #[track_caller]
    pub fn format(kind: &str, bytes: u64) -> Self {
        let image = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        image.as_file().set_len(bytes).expect("the image can be sized");
        let made = as_root("mke2fs", &["-t", kind, "-b", "4096", "-m", "0"], image.path());
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let disk = Self::mount_with(&["-o", "loop", &image.path().to_string_lossy()]);
        as_root("chmod", &["777"], disk.path());
        disk
    }

    /// Btrfs on a loop device, which copies on write.
    #[track_caller]
    pub fn btrfs(bytes: u64) -> Self {
        let image = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        image.as_file().set_len(bytes).expect("the image can be sized");
        let made = as_root("mkfs.btrfs", &["-q"], image.path());
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let disk = Self::mount_with(&["-o", "loop", &image.path().to_string_lossy()]);
        as_root("chmod", &["777"], disk.path());
        disk
    }

    /// ext4 in a sparse image on this disk. When this disk is full, syncs on that one fail.
    #[track_caller]
    pub fn thin_volume(&self, bytes: u64) -> Self {
        let image = self.path().join("volume");
        File::create(&image).and_then(|it| it.set_len(bytes)).expect("the image can be made");
        // Without a journal, which a failed write would abort.
        let options = ["-t", "ext4", "-b", "4096", "-O", "^has_journal", "-E", "nodiscard"];
        let made = as_root("mke2fs", &options, &image);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        // By default, ext4 marks new blocks as written only afterwards. If that fails, reading them
        // fails too once the kernel has dropped them from its cache, which it may do at any time.
        let disk = Self::mount_with(&["-o", "loop,dioread_lock", &image.to_string_lossy()]);
        as_root("chmod", &["777"], disk.path());
        disk
    }

    /// Unmounts and mounts a thin volume on `pool`, which empties its cache as a reboot does.
    #[track_caller]
    pub fn remount(&self, pool: &Self) {
        assert!(as_root("umount", &[], self.path()).status.success(), "it is busy");
        let image = pool.path().join("volume");
        let mounted = as_root("mount", &["-o", "loop", &image.to_string_lossy()], self.path());
        assert!(mounted.status.success(), "{}", String::from_utf8_lossy(&mounted.stderr));
    }

    #[track_caller]
    fn mount_with(args: &[&str]) -> Self {
        let mount_point = TempDir::new().expect("a temporary directory can be made");
        let output = as_root("mount", args, mount_point.path());
        assert!(
            output.status.success(),
            "this test mounts a disk, for which it needs root, or sudo without a password: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Self { mount_point }
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        self.mount_point.path()
    }

    /// Bytes that can still be written.
    pub fn free(&self) -> u64 {
        let stat = statvfs(self.path()).expect("a mounted disk tells its size");
        stat.f_bavail * stat.f_frsize
    }

    /// Allocates space until about `leave` bytes are free. Other writers make this inexact.
    #[track_caller]
    pub fn fill(&self, leave: u64) {
        eventually("the disk is filled", || self.try_fill(leave));
    }

    /// If another writer takes a block meanwhile, tmpfs refuses the whole allocation.
    fn try_fill(&self, leave: u64) -> bool {
        let take = self.free().saturating_sub(leave);
        if take == 0 {
            return true;
        }
        let path = self.path().join("filler");
        let file: File = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)
            .expect("the disk can be written");
        let held = file.metadata().expect("an open file has metadata").len();
        let allocated = fallocate(&file, FallocateFlags::empty(), held, take);
        allocated.is_ok()
    }

    /// Fills the disk, and keeps taking every block that becomes free.
    pub fn flood(&self) -> Flood {
        let mut file = tempfile::tempfile_in(self.path()).expect("the disk can be written");
        let mut fill = move || while file.write_all(&[1; 4096]).is_ok() {};
        fill();
        let (stop, stopped) = mpsc::channel();
        let writer = std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
                fill();
            }
        });
        Flood { stop, writer: Some(writer) }
    }

    /// Frees the space that `fill` allocated.
    pub fn clear(&self) {
        // The file is missing if nothing was allocated.
        let _ = std::fs::remove_file(self.path().join("filler"));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A dying process may keep the mount busy.
        if !as_root("umount", &[], self.path()).status.success() {
            as_root("umount", &["--lazy"], self.path());
        }
    }
}

/// A writer that does not stop. Dropping it frees its space.
#[derive(Debug)]
#[must_use]
pub struct Flood {
    stop: mpsc::Sender<()>,
    writer: Option<JoinHandle<()>>,
}

impl Drop for Flood {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

fn as_root(command: &str, args: &[&str], path: &Path) -> Output {
    let mut command = if rustix::process::geteuid().is_root() {
        Command::new(command)
    } else {
        let mut sudo = Command::new("sudo");
        sudo.args(["--non-interactive", command]);
        sudo
    };
    command.args(args).arg(path).output().unwrap_or_else(|error| panic!("{command:?}: {error}"))
}
