//! Backups as Unix files: pipes, concurrent runs, full volumes, modes and owners.

use std::fs::{self, File, Permissions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::fs::{chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use leasehold_harness::process::{clean_command, client_of, finish, text};
use leasehold_harness::{Disk, Server, ask, eventually, leasehold_bin};
use tempfile::TempDir;

use crate::{HOUR_MS, configured};

const NOBODY: u32 = 65_534;
const FLOOR: &str = "--token-floor 7000 --no-wait";

/// A node with one lock and a shell in an empty directory, both under the usual umask.
struct Shell {
    server: Server,
    home: TempDir,
}

impl Shell {
    fn new() -> Self {
        let with_umask = ["sh", "-c", "umask 022; exec \"$@\"", "sh"].map(str::to_owned);
        let server = configured().flag("--token-jump", "off").through(with_umask.to_vec()).start();
        server.client().acquire(&ask("kept", "holder", HOUR_MS)).token();
        // Other users can reach this one, whatever TMPDIR is.
        Self { server, home: TempDir::new_in("/tmp").expect("a directory") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Runs a script in which `$L` is the binary. Returns both of its outputs.
    #[track_caller]
    fn run(&self, code: i32, script: &str) -> String {
        let mut shell = client_of("sh", &self.server);
        shell.args(["-ec", &format!("umask 022; {script}")]);
        shell.env("L", leasehold_bin()).env("SHELL", "/bin/sh").current_dir(self.home.path());
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = finish(shell.spawn().expect("it runs"));
        let said = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{script}: {said}");
        said
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let listing = fs::read_dir(dir).expect("a directory");
    let mut paths: Vec<_> = listing.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

fn stat(path: &Path) -> fs::Metadata {
    fs::symlink_metadata(path).expect("it exists")
}

/// Whether a node can be restored from it.
fn is_backup(path: &Path) -> bool {
    let home = TempDir::new().expect("a directory");
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(path).arg("--data-dir").arg(home.path().join("data"));
    restore.args(FLOOR.split(' ')).output().expect("it runs").status.success()
}

#[track_caller]
fn assert_modes(dir: &Path, of_dirs: u32, of_files: u32) {
    assert_eq!(stat(dir).mode() & 0o777, of_dirs, "{}", dir.display());
    for path in entries(dir) {
        let wanted = if path.is_dir() { of_dirs } else { of_files };
        assert_eq!(stat(&path).mode() & 0o777, wanted, "{}", path.display());
    }
}

#[test]
fn a_backup_streams_to_and_from_pipes() {
    let mut shell = Shell::new();
    // The link stands in for /dev/stdout, which a faulty --force would replace.
    shell.run(0, "ln -s /dev/stdout out; $L backup out --force >file; $L backup out | cat >piped");
    assert!(is_backup(&shell.path("file")) && is_backup(&shell.path("piped")));
    assert!(shell.path("out").is_symlink());

    let restore = format!("$L restore fifo --data-dir first {FLOOR}");
    shell.run(0, &format!("mkfifo fifo; $L backup fifo --force & {restore}; wait $!"));
    assert!(stat(&shell.path("fifo")).file_type().is_fifo());

    let said = shell.run(0, &format!("$L backup - | $L restore - --data-dir second {FLOOR}"));
    assert!(said.contains("1 grant and 1 lease have") && said.contains("from a pipe"), "{said}");
    assert!(!shell.path("-").exists());
    let saved_at = shell.server.client().metric("leasehold_last_backup_timestamp_seconds");
    assert_eq!(saved_at, 0, "a stream may never reach a disk");
    shell.run(64, "$L backup");
    shell.run(64, "$L backup - --mark-saved");
    shell.run(0, "$L backup --mark-saved");
    assert_ne!(shell.server.client().metric("leasehold_last_backup_timestamp_seconds"), 0);

    shell.server.kill9();
    let data = shell.server.data_dir().to_owned();
    fs::remove_dir_all(&data).expect("the data can be removed");
    // The two may be on different file systems.
    let moved = Command::new("mv").arg(shell.path("second")).arg(&data).status();
    assert!(moved.expect("it runs").success());
    shell.server.restart();
    assert_eq!(shell.server.client().acquire(&ask("kept", "other", HOUR_MS)).token(), 7_001);
}

#[test]
fn a_broken_pipe_fails_the_backup_and_the_restore() {
    let shell = Shell::new();
    // Descriptor 4 is a pipe whose reader has gone.
    let said = shell.run(74, "mkfifo fifo; exec 3<>fifo 4>fifo 3<&-; $L backup - >&4");
    assert!(said.contains("Broken pipe"), "{said}");
    shell.run(74, "$L backup - >/dev/full");
    shell.run(1, "$L backup missing/file");
    let restore = format!("$L restore - --data-dir new {FLOOR}");
    let said = shell.run(1, &format!("$L backup - | head -c -1 | {restore}"));
    assert!(said.contains("cut off"), "{said}");
    assert!(!shell.path("new").exists());
}

#[test]
fn a_reader_that_pauses_too_long_is_told_the_setting() {
    // Well above the second that the command has to measure, also if it gets to run late.
    let server = configured().flag("--write-timeout-ms", 4_000).start();
    let mut client = server.client();
    // More than the pipe and the sockets can hold.
    crate::retention::end_grants(&mut client, 12);
    let mut backup = client_of(leasehold_bin(), &server);
    backup.args(["backup", "-"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = backup.spawn().expect("it runs");
    // Only a byte shows that it has connected: the gauge also counts connections that are closing.
    let pipe = running.stdout.as_mut().expect("a pipe");
    pipe.read_exact(&mut [0]).expect("the backup begins");
    eventually("the node has hung up", || client.metric("leasehold_http_connections") == 1);
    let output = running.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(69));
    assert!(text(&output.stderr).contains("--write-timeout-ms"), "{}", text(&output.stderr));
}

#[test]
fn terminals_and_links_to_files_are_refused() {
    let shell = Shell::new();
    let restore = format!("restore - --data-dir new {FLOOR}");
    for command in ["backup -", "backup /dev/tty", restore.as_str()] {
        let said = shell.run(64, &format!("script -qec '$L {command}' /dev/null"));
        assert!(said.contains("terminal"), "{said}");
    }
    shell.run(64, "echo mine >file; ln -s file link; $L backup link --force");
    shell.run(64, "ln -s nothing dangling; $L backup dangling --force");
    shell.run(64, "$L backup - --keep 2");
    assert_eq!(shell.run(0, "cat link"), "mine\n");
}

#[test]
fn concurrent_backups_all_succeed_and_remove_only_abandoned_parts() {
    let shell = Shell::new();
    let part = |run: u64| shell.path(&format!("leasehold-20010101T000000Z.backup.{run:020}.part"));
    fs::write(part(1), "killed").expect("it is written");
    fs::write(part(2), "running").expect("it is written");
    let running = File::open(part(2)).expect("it opens");
    running.lock().expect("it is free");

    let thrice = |line: &str| format!("{line} & a=$!; {line} & b=$!; {line}; wait $a; wait $b");
    shell.run(0, &thrice("$L backup . --keep 3"));
    shell.run(0, &thrice("$L backup named --force"));
    let files = entries(shell.home.path());
    assert_eq!(files.len(), 5, "{files:?}");
    assert_eq!(files[0], part(2));
    assert!(files[1..].iter().all(|path| is_backup(path)));
}

#[test]
fn keep_counts_and_deletes_only_the_backups_of_its_own_cluster() {
    let mut shell = Shell::new();
    let of_year = |year: u32| format!("leasehold-{year}0101T000000Z.backup");
    let [foreign, oldest, own, unreadable, newer_foreign] =
        [2001, 2002, 2003, 2004, 2005].map(of_year);
    shell.run(0, &format!("mkdir all; $L backup file; cp file all/{foreign}"));

    // A restored cluster has much of its id in common with the original.
    shell.run(0, &format!("$L restore file --data-dir restored {FLOOR}"));
    shell.server.kill9();
    leasehold_harness::Files::read(&shell.path("restored")).put(shell.server.data_dir());
    shell.server.restart();
    shell.run(0, &format!("cd all; $L backup {oldest}; cp {oldest} {own}"));
    shell.run(0, &format!("cd all; head -c 40 {own} >{unreadable}; cp {foreign} {newer_foreign}"));

    let said = shell.run(0, "$L backup all --keep 2");
    let files = entries(&shell.path("all"));
    let kept = [foreign, own, unreadable, newer_foreign].map(|name| shell.path("all").join(name));
    assert_eq!(files[..files.len() - 1], kept);
    assert!(said.contains("found 3") && said.contains("delete them yourself"), "{said}");
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_full_volume_recovers_and_never_loses_its_newest_good_backup() {
    const VOLUME_BYTES: usize = 1 << 20;
    let shell = Shell::new();
    let disk = Disk::mount(VOLUME_BYTES as u64);
    let dir = disk.path().display();
    let of_year = |year: u32| disk.path().join(format!("leasehold-{year}0101T000000Z.backup"));
    shell.run(0, &format!("$L backup '{}'", of_year(2002).display()));
    let mut damaged = fs::read(of_year(2002)).expect("it is there");
    damaged.resize(VOLUME_BYTES, 1);
    let filler = disk.path().join("filler");
    let mut file = File::create(&filler).expect("a file");
    fs::hard_link(&filler, of_year(2003)).expect("a damaged backup whose removal frees no room");
    file.write_all(&damaged).expect_err("the volume is full");
    drop(file);

    let said = shell.run(1, &format!("$L backup '{dir}' --keep 1"));
    assert!(said.contains("No space"), "{said}");
    assert_eq!(entries(disk.path()), [filler.clone(), of_year(2002)]);

    fs::rename(&filler, of_year(2001)).expect("now an old backup fills it");
    let said = Shell::new().run(1, &format!("$L backup '{dir}' --keep 1"));
    assert!(said.contains("No space") && said.contains("another cluster"), "{said}");
    assert_eq!(entries(disk.path()), [of_year(2001), of_year(2002)]);
    shell.run(1, &format!("$L backup '{dir}' --keep 3"));
    shell.run(0, &format!("$L backup '{dir}' --keep 2"));
    let files = entries(disk.path());
    assert_eq!(files.len(), 2, "{files:?}");
    assert!(files.iter().all(|path| is_backup(path)));
}

#[test]
fn new_files_are_private_unless_the_volume_is_shared_with_its_group() {
    let shell = Shell::new();
    assert_modes(shell.server.data_dir(), 0o700, 0o600);
    let commands = format!("$L backup file; $L restore file --data-dir data {FLOOR}");
    shell.run(0, &format!("mkdir -m 700 own; cd own; {commands}"));
    assert_modes(&shell.path("own"), 0o700, 0o600);
    assert_modes(&shell.path("own/data"), 0o700, 0o600);

    shell.run(0, &format!("mkdir -m 2770 shared; cd shared; {commands}"));
    assert_modes(&shell.path("shared"), 0o770, 0o660);
    assert_modes(&shell.path("shared/data"), 0o770, 0o660);
    shell.run(0, "umask 077; $L backup shared/strict");
    assert_eq!(stat(&shell.path("shared/strict")).mode() & 0o777, 0o600);
}

#[test]
#[ignore = "needs root"]
fn root_restores_and_recovers_as_the_owner_of_the_directory() {
    let shell = Shell::new();
    fs::set_permissions(shell.home.path(), Permissions::from_mode(0o755)).expect("it is ours");
    shell.run(0, "mkdir -m 700 data private; $L backup private/file");
    let data = shell.path("data");
    chown(&data, Some(NOBODY), Some(NOBODY)).expect("we are root");
    let recover = format!("$L recover --unsafe-from-one --data-dir data {FLOOR}");
    for command in [&format!("$L restore private/file --data-dir data {FLOOR}"), &recover] {
        let said = shell.run(0, command);
        assert!(said.contains("belong to user 65534") && said.contains("usual settings"), "{said}");
        assert!(entries(&data).iter().all(|path| stat(path).uid() == NOBODY), "{command}");
        assert_modes(&data, 0o700, 0o600);
    }
    assert!(shell.path("private/.leasehold-token-floor").exists());

    shell.run(1, &format!("ln -sf ../private/new data/lock; {recover}"));
    symlink("private", shell.path("link")).expect("a link");
    lchown(shell.path("link"), Some(NOBODY), None).expect("we are root");
    for paths in ["private/file --data-dir link/new", "link/file --data-dir private/new"] {
        let said = shell.run(1, &format!("$L restore {paths} {FLOOR}"));
        assert!(said.contains("root does not follow"), "{said}");
    }
    assert!(!shell.path("private/new").exists());
}

#[test]
#[ignore = "needs root"]
fn root_works_in_directories_that_their_owner_cannot_reach() {
    let shell = Shell::new();
    shell.run(0, &format!("chmod 700 .; mkdir copy; $L backup copy/file; chown -R {NOBODY} copy"));
    shell.run(0, "$L restore copy/file --data-dir data --token-floor auto --no-wait");
    assert!(shell.path("copy/.leasehold-token-floor").exists());

    let recover = format!("$L recover --unsafe-from-one {FLOOR}");
    shell.run(0, &format!("$L restore copy/file --data-dir low {FLOOR}; chown -R {NOBODY} low"));
    let said = shell.run(1, &format!("{recover} --data-dir low"));
    assert!(said.contains("with --data-dir ."), "{said}");
    shell.run(0, &format!("cd low; {recover} --data-dir ."));
}

#[test]
#[ignore = "needs root"]
fn a_note_of_a_higher_floor_that_cannot_be_read_is_kept() {
    let shell = Shell::new();
    shell.run(0, "chmod 755 .; mkdir saved; $L backup saved/file");
    shell.run(0, "$L restore saved/file --data-dir first --token-floor 9000 --no-wait");
    shell.run(0, &format!("chown {NOBODY} saved"));
    let said = shell.run(0, &format!("$L restore saved/file --data-dir second {FLOOR}"));
    assert!(said.contains("may not read"), "{said}");
    assert!(shell.run(0, "cat saved/.leasehold-token-floor").starts_with("token_floor 9000"));
}
