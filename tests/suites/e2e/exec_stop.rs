//! What `leasehold exec` stops, what it spares, and how gently.

use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::process::{Child, Stdio};

use leasehold_harness::process::{
    children, clean_command, client_of, finish, lives, signal, state,
};
use leasehold_harness::{Server, ask, eventually, leasehold_bin};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::exec::exec;
use crate::exec_recipes::force;
use crate::server;

/// Leaves its process id in the file that its argument names, and ends at any signal.
const STEP: &str = "echo $$ > $1; exec sleep 100";
/// Also logs each SIGTERM, and ends only when the directory has the file `done`, or is gone.
const DRAINER: &str = "trap \"echo term >> $1.log\" TERM; echo $$ > $1
    while [ -e drainer ] && [ ! -e done ]; do sleep 0.02; done";
/// Like `su -c`, it has a session of its own, and a parent that waits. It needs no root.
const LIKE_SU: &str = "setsid --fork --wait";

struct Run {
    exec: Child,
    dir: TempDir,
}

impl Run {
    fn start(server: &Server, flags: &[&str], script: &str) -> Self {
        let dir = TempDir::new().expect("a directory");
        fs::write(dir.path().join("step"), STEP).expect("a file");
        fs::write(dir.path().join("drainer"), DRAINER).expect("a file");
        let errors = fs::File::create(dir.path().join("errors")).expect("a file");
        let mut command = exec(server, flags, script);
        command.current_dir(&dir).env("BINARY", leasehold_bin());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(errors);
        Self { exec: command.spawn().expect("it starts"), dir }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn pid(&self, name: &str) -> u32 {
        eventually(name, || self.read(name).ends_with('\n'));
        self.read(name).trim().parse().expect("a process id")
    }

    /// Sends SIGTERM to `exec`, and waits until the drainer `name` has it.
    fn ask_to_stop(&self, name: &str) -> u32 {
        let pid = self.pid(name);
        signal(self.exec.id(), Signal::TERM);
        eventually("it is asked to stop", || !self.read(&format!("{name}.log")).is_empty());
        pid
    }

    fn end_drain(&mut self) -> Option<i32> {
        fs::write(self.dir.path().join("done"), "").expect("a file");
        self.exit_code()
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually("exec ends", || !lives(self.exec.id()));
        self.exec.wait().expect("it is ours").code()
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    ByItself,
    Terminated,
    Forced,
    Drained,
    ExecKilled,
    ExecFrozen,
    WatchdogKilled,
}

fn only_daemons_outlive(server: &Server, end: End) {
    let name = format!("{end:?}");
    let script = format!(
        "timeout 1h sh step timed &
         (timeout 1h sh step orphan &)
         {LIKE_SU} sh -c 'sh step linked; :' &
         setsid --fork sh step daemon
         $BINARY exec -r {name}/inner -- sh -c 'setsid --fork sh step inner-daemon; sh step inner' &
         read line"
    );
    let mut run = Run::start(server, &["-r", &name, "--ttl", "5s"], &script);
    let steps = ["timed", "orphan", "linked", "inner"].map(|it| run.pid(it));
    let daemons = ["daemon", "inner-daemon"].map(|it| run.pid(it));
    let exec = run.exec.id();
    match end {
        End::ByItself => drop(run.exec.stdin.take()),
        End::Terminated => signal(exec, Signal::TERM),
        End::Forced => force(server, &name, "now"),
        End::Drained => force(server, &name, "drain"),
        End::ExecKilled => signal(exec, Signal::KILL),
        End::ExecFrozen => signal(exec, Signal::STOP),
        End::WatchdogKilled => signal(children(exec)[0], Signal::KILL),
    }
    if end == End::Forced {
        assert_eq!(run.exit_code(), Some(76));
    }
    let mut client = server.client();
    eventually("the lock is free", || client.holders(&name).is_empty());
    let left = steps.map(lives);
    let spared = daemons.map(lives);

    for pid in steps.into_iter().chain(daemons).filter(|pid| lives(*pid)) {
        signal(pid, Signal::KILL);
    }
    run.exec.kill().expect("it is ours");
    assert_eq!((left, spared), ([false; 4], [true; 2]), "{end:?}: {}", run.read("errors"));
}

#[test]
fn however_a_job_ends_only_its_daemons_outlive_the_lock() {
    use End::*;
    let server = &server();
    std::thread::scope(|scope| {
        for end in [ByItself, Terminated, Forced, Drained, ExecKilled, ExecFrozen, WatchdogKilled] {
            scope.spawn(move || only_daemons_outlive(server, end));
        }
    });
}

#[test]
fn a_job_drains_under_its_lock_after_one_signal_however_it_was_started() {
    let server = server();
    let script = format!(
        "sh drainer plain &
         {LIKE_SU} sh drainer linked &
         $BINARY exec -r inner -- sh drainer inner &
         wait"
    );
    let mut run = Run::start(&server, &["-r", "r", "--ttl", "4s"], &script);
    let names = ["plain", "linked", "inner"];
    let drainers = names.map(|it| run.pid(it));
    run.ask_to_stop("plain");
    // That is said when leftovers would be killed, and after more than a TTL.
    eventually("it says what it waits for", || run.read("errors").contains("keeping the lock"));
    assert_eq!(drainers.map(lives), [true; 3]);
    assert_eq!(server.client().lock("r")["state"], "held");
    assert_eq!(run.end_drain(), Some(143));
    assert_eq!(names.map(|it| run.read(&format!("{it}.log"))), ["term\n"; 3]);
    assert_eq!(server.client().lock("r")["state"], "free");
}

#[test]
fn a_process_that_drains_without_its_parent_is_still_the_job() {
    let server = server();
    let script = format!("{LIKE_SU} sh drainer linked; :");
    let mut run = Run::start(&server, &["-r", "killed"], &script);
    let drainer = run.ask_to_stop("linked");
    run.exec.kill().expect("it is ours");
    eventually("the watchdog kills it", || !lives(drainer));

    let mut run = Run::start(&server, &["-r", "lost", "--ttl", "3s"], &script);
    let drainer = run.ask_to_stop("linked");
    force(&server, "lost", "now");
    assert_eq!(run.exit_code(), Some(76));
    assert!(!lives(drainer));
}

#[test]
fn a_process_that_drains_under_a_nested_exec_is_killed_with_the_outer_job() {
    let server = server();
    let script =
        format!("$BINARY exec -r inner -- {LIKE_SU} sh drainer linked & echo $! > inner; wait");
    let mut run = Run::start(&server, &["-r", "r"], &script);
    let drainer = run.pid("linked");
    signal(run.pid("inner"), Signal::TERM);
    eventually("it is asked to stop", || !run.read("linked.log").is_empty());
    run.exec.kill().expect("it is ours");
    eventually("it is killed", || !lives(drainer));
}

#[test]
fn a_background_process_that_ignores_an_interrupt_is_not_waited_for() {
    let server = server();
    let mut run = Run::start(&server, &["-r", "r"], "sh step deaf & wait");
    let deaf = run.pid("deaf");
    signal(run.exec.id(), Signal::INT);
    assert_eq!(run.exit_code(), Some(130));
    assert!(!lives(deaf));
}

#[test]
fn an_orphan_that_ignores_an_interrupt_does_not_hold_up_the_drain_of_its_reader() {
    let server = server();
    // A shell lets its background processes ignore SIGINT.
    let script = r#"(sh step deaf &) | env --default-signal=INT sh -c '
        trap "cat && echo all > drained; exit" INT
        echo $$ > reader
        while [ -e step ]; do sleep 0.02; done' & wait"#;
    let mut run = Run::start(&server, &["-r", "r"], script);
    let deaf = run.pid("deaf");
    run.pid("reader");
    signal(run.exec.id(), Signal::INT);
    assert_eq!(run.exit_code(), Some(130));
    assert!(!lives(deaf));
    assert_eq!(run.read("drained"), "all\n");
}

#[test]
fn a_signal_for_the_first_process_spares_its_children_until_it_ends() {
    let server = server();
    let flags = ["-r", "r", "--forward-to", "first"];
    let mut run = Run::start(&server, &flags, "sh step provider & exec sh drainer tool");
    let provider = run.pid("provider");
    run.ask_to_stop("tool");
    assert!(lives(provider));
    assert_eq!(run.end_drain(), Some(0));
    assert!(!lives(provider));
}

#[test]
fn a_reload_does_not_cost_a_daemon_whose_parent_still_lives() {
    let server = server();
    let script = "trap 'echo $$ > reloaded' USR1; setsid sh step daemon & . ./drainer";
    let mut run = Run::start(&server, &["-r", "r"], &format!("set job; {script}"));
    let daemon = run.pid("daemon");
    signal(run.exec.id(), Signal::USR1);
    run.pid("reloaded");
    run.end_drain();
    assert!(lives(daemon));
    signal(daemon, Signal::KILL);
}

#[test]
fn orphans_of_a_running_job_are_reaped() {
    let server = server();
    let mut run = Run::start(&server, &["-r", "r"], "(sh step orphan &); sh drainer job");
    run.pid("job");
    let orphan = run.pid("orphan");
    signal(orphan, Signal::KILL);
    eventually("it is no zombie", || state(orphan).is_none());
    assert_eq!(run.end_drain(), Some(0));
}

/// Runs a script of bash, which has `>(...)`.
fn bash(server: &Server, flags: &[&str], script: &str) -> Run {
    Run::start(server, flags, &format!("exec bash -c '{script}'"))
}

#[test]
fn a_reader_of_the_output_and_its_children_finish_under_the_lock() {
    let server = server();
    // The reader sleeps with a closed input, like an upload that waits for its answer. It gets to
    // that point only when the leftover, which keeps its pipe open, has been stopped.
    let script = "mkfifo answer; echo \"echo \\$\\$ > child; read x < answer\" > upload
        exec > >(cat > part; exec <&-; sh upload && mv part whole)
        sh step leftover &
        until [ -s leftover ]; do sleep 0.02; done; echo data";
    let mut run = bash(&server, &["-r", "r", "--ttl", "3s"], script);
    let child = run.pid("child");
    assert!(!lives(run.pid("leftover")));
    let mut client = server.client();
    let route = [("route", "renew-lock")];
    let mut renewals = || client.get("/metrics").total("leasehold_http_requests_total", &route);
    // That takes longer than the TTL, and than a sleeping server would be spared.
    let enough = renewals() + 7;
    eventually("the lock is renewed", || renewals() >= enough || !lives(child));
    assert!(lives(child), "{}", run.read("errors"));
    assert_eq!(server.client().lock("r")["state"], "held");

    fs::write(run.dir.path().join("answer"), "\n").expect("the child reads it");
    assert_eq!((run.exit_code(), run.read("whole").as_str()), (Some(0), "data\n"));
    assert_eq!(server.client().lock("r")["state"], "free");
}

#[test]
fn a_compressor_writes_its_whole_file_and_nothing_is_said() {
    let server = server();
    let script = "head -c 4000000 /dev/urandom | tee plain >(sleep 0.3; gzip > packed) > /dev/null";
    let mut run = bash(&server, &["-r", "r"], script);
    assert_eq!((run.exit_code(), run.read("errors").as_str()), (Some(0), ""));
    let mut compare = clean_command("sh");
    compare.args(["-c", "gunzip < packed | cmp - plain"]).current_dir(&run.dir);
    assert!(compare.status().expect("it starts").success());
}

#[test]
fn a_reader_that_is_stopped_before_its_end_is_no_success() {
    let server = server();
    // Only `exec` ends the leftover, so by then it has seen the reader.
    let script = "echo data > >(sh step reader); sh step leftover &
        until [ -s reader -a -s leftover ]; do sleep 0.02; done";
    for (name, code) in [("terminated", 74), ("forced", 76)] {
        let mut run = bash(&server, &["-r", name, "--ttl", "3s"], script);
        let [reader, leftover] = ["reader", "leftover"].map(|it| run.pid(it));
        eventually("the leftover is stopped", || !lives(leftover));
        match name {
            "terminated" => signal(run.exec.id(), Signal::TERM),
            _ => force(&server, name, "now"),
        }
        assert_eq!(run.exit_code(), Some(code), "{}", run.read("errors"));
        assert!(!lives(reader));
        assert_eq!(run.read("errors").contains("unfinished: "), code == 74);
    }
}

#[test]
fn a_pipeline_that_the_job_forgot_does_not_take_its_stop_for_the_end_of_the_data() {
    let server = server();
    let script = "sh step writer | { cat > part; mv part whole; } &
        until [ -s writer -a -e part ]; do sleep 0.02; done";
    let mut run = bash(&server, &["-r", "r"], script);
    assert_eq!(run.exit_code(), Some(0));
    assert!(run.read("errors").contains("stopped: "), "{}", run.read("errors"));
    assert!(!run.dir.path().join("whole").exists());
}

#[test]
fn an_upload_of_a_parallel_script_may_wait_long_for_its_answer() {
    let server = server();
    let store = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = store.local_addr().expect("it is bound").port();
    let upload =
        format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat >&3; head -n 1 <&3 > answer; true");
    // Like `./backup.sh &`, a shell of its own passes the ignored SIGINT on to its readers.
    let script = format!("echo \"echo data > >({upload})\" > backup; bash backup & wait");
    let mut run = bash(&server, &["-r", "r", "--ttl", "3s"], &script);
    let (mut connection, _) = store.accept().expect("the upload begins");
    let mut client = server.client();
    let route = [("route", "renew-lock")];
    let mut renewals = || client.get("/metrics").total("leasehold_http_requests_total", &route);
    // That takes longer than a sleeping server would be spared.
    let enough = renewals() + 6;
    let mut has_ended = || run.exec.try_wait().expect("it is ours").is_some();
    eventually("the lock is renewed", || renewals() >= enough || has_ended());
    connection.write_all(b"stored\n").expect("the connection is open");
    assert_eq!((run.exit_code(), run.read("answer").as_str()), (Some(0), "stored\n"));
}

#[test]
fn a_reader_outlasts_a_leftover_that_ignores_sigterm_and_keeps_its_pipe_open() {
    let server = server();
    let script = "exec > >(cat > part; mv part whole); (trap \"\" TERM; exec sh step deaf) &
        until [ -s deaf ]; do sleep 0.02; done; echo data";
    let mut run = bash(&server, &["-r", "r"], script);
    assert_eq!((run.exit_code(), run.read("whole").as_str()), (Some(0), "data\n"));
}

#[test]
fn a_compressor_whose_pipe_a_daemon_keeps_open_is_no_success() {
    let server = server();
    let script = "exec > >(gzip > packed); echo data; setsid -f sh step daemon";
    let mut run = bash(&server, &["-r", "r"], script);
    let daemon = run.pid("daemon");
    assert_eq!(run.exit_code(), Some(74), "{}", run.read("errors"));
    signal(daemon, Signal::KILL);
}

/// To wait for any of these would take ten minutes.
#[test]
fn a_reader_that_would_never_end_does_not_keep_the_lock() {
    const LISTENER: &str = "env --default-signal perl -MIO::Socket::INET -e \
        \"\\$s = IO::Socket::INET->new(Listen => 1, LocalAddr => q(127.0.0.1)); sleep 900\"";
    let listener = format!("echo x | {LISTENER} &");
    let scripts = [
        ("logger", "touch log; tail -f log | cat &"),
        ("server", "echo x | sleep 900 &"),
        ("server-that-has-read", "echo x | { read x; sleep 900; } &"),
        ("server-that-hears-interrupts", &listener),
        ("daemon", "exec > >(tee log); setsid -f sh step daemon; echo line"),
        ("input-of-exec", "env --default-signal sleep 900 <&0 &"),
    ];
    let server = server();
    let mut runs = scripts.map(|(name, script)| (name, bash(&server, &["-r", name], script)));
    for (_, run) in &mut runs {
        drop(run.exec.stdin.take());
    }
    for (name, mut run) in runs {
        assert_eq!(run.exit_code(), Some(0), "{name}: {}", run.read("errors"));
        assert!(run.read("errors").contains("stopped: "), "{name}: {}", run.read("errors"));
        assert_eq!(server.client().lock(name)["state"], "free");
        if name == "daemon" {
            assert!(lives(run.pid("daemon")));
            signal(run.pid("daemon"), Signal::KILL);
            assert_eq!(run.read("log"), "line\n");
        }
    }
}

#[test]
fn a_standby_waits_on_after_a_reload() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "active", 60_000)).token();
    // Like a service, it has no terminal.
    let mut command = client_of("setsid", &server);
    command.args(["env", "--default-signal=HUP", leasehold_bin(), "exec", "-r", "r"]);
    command.args(["--metadata", "leasehold.election=true", "--", "true"]);
    let standby = command.spawn().expect("it starts");
    eventually("it waits", || client.queue_length("r") == 1);
    signal(standby.id(), Signal::HUP);
    client.let_go("r", token);
    assert_eq!(finish(standby).status.code(), Some(0));
}
