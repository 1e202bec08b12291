//! A real server process, with a data directory that survives restarts.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Client, Files, Value, eventually, json, process, with, within};

/// Generous, for a loaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How to start a server.
#[derive(Debug, Clone, Default)]
pub struct Builder {
    binary: PathBuf,
    args: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    root: Option<PathBuf>,
    /// A wrapper command, or empty.
    through: Vec<String>,
    /// With one, the clients of the test speak TLS.
    pub(crate) authority: Option<PathBuf>,
}

impl Builder {
    /// Adds a flag with its value.
    #[must_use]
    pub fn flag(mut self, name: &str, value: impl ToString) -> Self {
        self.args.extend([name.to_owned(), value.to_string()]);
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &Path) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Puts the data directory inside `root`. The output stays outside, where there is space.
    #[must_use]
    pub fn inside(mut self, root: &Path) -> Self {
        self.root = Some(root.to_owned());
        self
    }

    /// Sets a wrapper command, which must `exec` the server.
    #[must_use]
    pub fn through(mut self, command: Vec<String>) -> Self {
        self.through = command;
        self
    }

    /// Starts the server and waits until it is ready.
    #[track_caller]
    pub fn start(self) -> Server {
        self.try_start().unwrap_or_else(|refused| panic!("it did not start: {refused:?}"))
    }

    /// Starts the server and waits until it is ready or exits.
    pub fn try_start(self) -> Result<Server, Refused> {
        self.launch(Until::Ready)
    }

    /// Starts the server and waits only until it listens.
    #[track_caller]
    pub fn begin(self) -> Server {
        let begun = self.launch(Until::Listening);
        begun.unwrap_or_else(|refused| panic!("it did not start: {refused:?}"))
    }

    fn launch(self, until: Until) -> Result<Server, Refused> {
        let made = "a temporary directory can be made";
        let home = TempDir::new().expect(made);
        let inside = self.root.as_ref().map(|root| TempDir::new_in(root).expect(made));
        let data_dir = inside.as_ref().unwrap_or(&home).path().join("data");
        let process = Process::start(&self, &data_dir, &home.path().join("output.log"), until)?;
        Ok(Server { builder: self, home, _inside: inside, data_dir, process: Some(process) })
    }
}

/// What a start waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    Listening,
    Ready,
}

/// A start that ended in an exit instead of readiness.
#[derive(Debug)]
pub struct Refused {
    /// How it exited.
    pub status: ExitStatus,
    /// Its standard output and standard error.
    pub output: String,
}

/// A server, running or dead, together with its data.
#[derive(Debug)]
pub struct Server {
    /// Declared before `home`: its `Drop` reads the log in that directory.
    process: Option<Process>,
    builder: Builder,
    home: TempDir,
    _inside: Option<TempDir>,
    data_dir: PathBuf,
}

impl Server {
    /// Describes a server run from `binary`.
    pub fn builder(binary: impl Into<PathBuf>) -> Builder {
        Builder { binary: binary.into(), ..Builder::default() }
    }

    /// The HTTP address. Each start gets a new port.
    #[track_caller]
    pub fn addr(&self) -> SocketAddr {
        self.running().addr
    }

    /// A new connection to it, as the admin of its `--admin-credential-file` if it has one.
    #[track_caller]
    pub fn client(&self) -> Client {
        self.try_client().unwrap_or_else(|error| panic!("connect to {}: {error}", self.addr()))
    }

    /// Like `client`, for tests in which the server may be gone.
    #[track_caller]
    pub fn try_client(&self) -> std::io::Result<Client> {
        let client = Client::try_new(self.addr())?.trusting(self.builder.authority.as_deref());
        Ok(client.bearing(self.admin().as_deref()))
    }

    /// The secret in its `--admin-credential-file`.
    pub fn admin(&self) -> Option<String> {
        let path =
            self.builder.args.iter().skip_while(|arg| *arg != "--admin-credential-file").nth(1)?;
        Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
    }

    /// The base URL.
    #[track_caller]
    pub fn url(&self) -> String {
        format!("http://{}", self.addr())
    }

    /// Sends an acquire on a new connection and waits until the queue has `length` tickets.
    /// `wait_ms` defaults to a minute.
    #[track_caller]
    pub fn enqueue(&self, body: &Value, length: u64) -> Client {
        let (mut waiter, mut observer) = (self.client(), self.client());
        waiter.begin_acquire(&with(json!({"wait_ms": 60_000}), body.clone()));
        let resource = body["resource"].as_str().expect("a resource");
        eventually("the waiter is queued", || observer.queue_length(resource) == length);
        waiter
    }

    /// The process id.
    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.running().child.id()
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Kills the server with SIGKILL.
    #[track_caller]
    pub fn kill9(&mut self) {
        let mut process = self.process.take().expect("the server runs");
        process.child.kill().expect("the process is ours");
        process.child.wait().expect("the process is ours");
        process.assert_no_panic();
    }

    /// Stops the server with SIGTERM, asserts a clean exit and restarts it.
    #[track_caller]
    pub fn stop_and_restart(&mut self) {
        self.begin_stop();
        let status = self.finish_stop(Duration::from_secs(30));
        assert!(status.success(), "{status}");
        self.restart();
    }

    /// Kills the server and restarts it.
    #[track_caller]
    pub fn crash_and_restart(&mut self) {
        self.kill9();
        self.restart();
    }

    /// Sends SIGTERM and returns at once.
    #[track_caller]
    pub fn begin_stop(&self) {
        process::signal(self.pid(), Signal::TERM);
    }

    /// Waits for the server to exit.
    #[track_caller]
    pub fn finish_stop(&mut self, timeout: Duration) -> ExitStatus {
        let process = self.process.as_mut().expect("the server runs");
        let status = within(timeout, "the server exits", || process.exited());
        process.assert_no_panic();
        self.process = None;
        status
    }

    /// Whether the process has exited. Call `finish_stop` afterwards.
    #[track_caller]
    pub fn has_ended(&mut self) -> bool {
        self.process.as_mut().expect("the server runs").exited().is_some()
    }

    /// Restarts the server on its data and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self) {
        self.try_restart().unwrap_or_else(|refused| panic!("it did not restart: {refused:?}"));
    }

    /// Gives a flag another value from the next start on.
    pub fn set_flag(&mut self, name: &str, value: impl ToString) {
        let args = &mut self.builder.args;
        match args.iter().position(|arg| arg == name) {
            Some(at) => args[at + 1] = value.to_string(),
            None => args.extend([name.to_owned(), value.to_string()]),
        }
    }

    /// Leaves a flag out from the next start on.
    pub fn unset_flag(&mut self, name: &str) {
        let args = &mut self.builder.args;
        if let Some(at) = args.iter().position(|arg| arg == name) {
            args.drain(at..=at + 1);
        }
    }

    /// Gives an environment variable another value from the next start on.
    pub fn set_env(&mut self, name: &str, value: impl Into<PathBuf>) {
        self.builder.environment.push((name.to_owned(), value.into()));
    }

    /// Runs another binary from the next start on.
    pub fn run_from(&mut self, binary: impl Into<PathBuf>) {
        self.builder.binary = binary.into();
    }

    /// Reads the standard output and standard error of all runs.
    pub fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.output()).unwrap_or_default()).into_owned()
    }

    /// Like `try_restart`, with one flag changed for this start only.
    pub fn try_restart_as(&mut self, name: &str, value: impl ToString) -> Result<(), Refused> {
        let before = self.builder.clone();
        self.set_flag(name, value);
        let started = self.try_restart();
        self.builder = before;
        started
    }

    /// Like `restart`, but returns a failed start.
    pub fn try_restart(&mut self) -> Result<(), Refused> {
        self.launch(Until::Ready)
    }

    /// Like `restart`, but waits only until the server listens.
    #[track_caller]
    pub fn begin_restart(&mut self) {
        self.try_begin_restart()
            .unwrap_or_else(|refused| panic!("it did not restart: {refused:?}"));
    }

    /// Like `begin_restart`, but returns a failed start.
    pub fn try_begin_restart(&mut self) -> Result<(), Refused> {
        self.launch(Until::Listening)
    }

    /// A stopped server with the same flags, on a copy of this one's data.
    pub fn copy(&self) -> Self {
        let home = TempDir::new().expect("a temporary directory can be made");
        let data_dir = home.path().join("data");
        Files::read(&self.data_dir).put(&data_dir);
        Self { process: None, builder: self.builder.clone(), home, _inside: None, data_dir }
    }

    fn launch(&mut self, until: Until) -> Result<(), Refused> {
        assert!(self.process.is_none(), "the server still runs");
        let output = self.output();
        self.process = Some(Process::start(&self.builder, &self.data_dir, &output, until)?);
        Ok(())
    }

    /// Waits for readiness after `begin` or `begin_restart`.
    #[track_caller]
    pub fn ready(&mut self) {
        let process = self.process.as_mut().expect("the server runs");
        let settled =
            within(START_TIMEOUT, "the server is ready", || process.poll_start(0, Until::Ready));
        settled.unwrap_or_else(|refused| panic!("it ended instead: {refused:?}"));
    }

    /// Starts a second process on the same data directory.
    pub fn second(&self) -> Result<(), Refused> {
        let output = self.home.path().join("second.log");
        Process::start(&self.builder, &self.data_dir, &output, Until::Ready).map(drop)
    }

    /// Stops all its threads, as a suspended machine would.
    #[track_caller]
    pub fn freeze(&self) {
        process::freeze(self.pid());
    }

    /// Undoes `freeze`.
    #[track_caller]
    pub fn thaw(&self) {
        process::signal(self.pid(), Signal::CONT);
    }

    fn output(&self) -> PathBuf {
        self.home.path().join("output.log")
    }

    #[track_caller]
    fn running(&self) -> &Process {
        self.process.as_ref().expect("the server runs")
    }
}

#[derive(Debug)]
struct Process {
    child: Child,
    addr: SocketAddr,
    output: PathBuf,
}

impl Process {
    fn start(
        builder: &Builder,
        data_dir: &Path,
        output: &Path,
        until: Until,
    ) -> Result<Self, Refused> {
        let log_offset = fs::metadata(output).map_or(0, |meta| meta.len()) as usize;
        let file = File::options().create(true).append(true).open(output);
        let file = file.expect("the output file can be written");
        let mut words = builder.through.iter().map(PathBuf::from).chain([builder.binary.clone()]);
        let mut command = process::clean_command(words.next().expect("the binary at least"));
        command.args(words);

        command.args(["serve", "--data-dir"]).arg(data_dir);
        if !builder.args.iter().any(|arg| arg == "--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command
            .args(&builder.args)
            .envs(builder.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a file handle can be shared"))
            .stderr(file);
        let child = command.spawn().unwrap_or_else(|e| panic!("{}: {e}", builder.binary.display()));
        let addr = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut process = Self { child, addr, output: output.to_owned() };
        within(START_TIMEOUT, "the server is there or exits", || {
            process.poll_start(log_offset, until)
        })?;
        Ok(process)
    }

    /// The result of the start, or `None` while it is pending.
    fn poll_start(&mut self, log_offset: usize, until: Until) -> Option<Result<(), Refused>> {
        if let Some(status) = self.exited() {
            let output = self.read_log().get(log_offset..).unwrap_or_default().to_owned();
            return Some(Err(Refused { status, output }));
        }
        if self.addr.port() == 0 {
            self.addr = listening_address(self.read_log().get(log_offset..)?)?;
        }
        if until == Until::Listening {
            return Some(Ok(()));
        }
        let ready = Client::try_new(self.addr).ok()?.try_call("GET", "/readyz", &[], b"").ok()?;
        (ready.status == 200).then_some(Ok(()))
    }

    fn exited(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the process is ours")
    }

    fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap_or_default()).into_owned()
    }

    /// No request may panic a thread, even if its response looked right.
    #[track_caller]
    fn assert_no_panic(&self) {
        let log = self.read_log();
        let without_policies = log.replace("the policy panicked at", "");
        assert!(!without_policies.contains("panicked at"), "the server panicked:\n{log}");
    }
}

impl Drop for Process {
    #[allow(clippy::print_stderr)]
    fn drop(&mut self) {
        // Both fail only if the process has exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- what the server said ---\n{}", self.read_log());
        } else {
            self.assert_no_panic();
        }
    }
}

/// The address in a node's first line of the form `leasehold VERSION listening on URL`.
///
/// Other lines hold URLs too, and can come earlier, because several threads write to the log.
pub fn listening_address(log: &str) -> Option<SocketAddr> {
    log.split_inclusive('\n').find_map(|line| {
        // An unfinished line may hold a partial port.
        let words: Vec<&str> = line.strip_suffix('\n')?.split(' ').collect();
        let ["leasehold", _version, "listening", "on", url] = words[..] else { return None };
        url.split_once("://")?.1.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_taken_only_from_the_whole_line_that_announces_it() {
        let others = "WARN the keys were not fetched issuer=https://issuer.example\n\
                      WARN nobody is listening on http://127.0.0.1:1\n";
        let log = format!("{others}leasehold 0.7.0 listening on https://127.0.0.1:7070");
        assert_eq!(listening_address(&log), None);
        assert_eq!(listening_address(&format!("{log}\n")), "127.0.0.1:7070".parse().ok());
    }
}
