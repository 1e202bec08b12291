//! `leasehold demo`: its story is true, and it leaves nothing behind.

mod lifetime;
mod story;

use leasehold_harness::{Client, leasehold_bin, process, within};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// A running demo, and what it has printed so far.
struct Demo {
    child: Child,
    lines: Vec<String>,
    temporary: TempDir,
}

impl Demo {
    /// Returns once the demo has printed the dashboard's address.
    fn start() -> Self {
        let temporary = tempfile::tempdir().expect("a directory");
        let mut command = command(temporary.path(), "127.0.0.1:0");
        // Each of these would break the story if the demo or a node heeded it.
        command.env("LEASEHOLD_AUTH", "required");
        command.env("LEASEHOLD_TTL_MIN_MS", "3600000");
        command.env("LEASEHOLD_SERVER", "no URL");
        let child = command.process_group(0).spawn().expect("it starts");
        let mut demo = Self { child, lines: Vec::new(), temporary };
        demo.read_until("Dashboard:");
        demo
    }

    /// The demo bounds each of its steps, so this ends.
    fn read_until(&mut self, words: &str) {
        // A larger buffer would swallow later lines.
        let output = BufReader::with_capacity(1, self.child.stdout.as_mut().expect("a pipe"));
        for line in output.lines() {
            let line = line.expect("it is text");
            let is_last = line.contains(words);
            self.lines.push(line);
            if is_last {
                return;
            }
        }
        panic!("the demo ended before {words:?}: {:#?}", self.lines);
    }

    /// The first line with these words.
    fn line(&self, words: &str) -> &str {
        let line = self.lines.iter().find(|line| line.contains(words));
        line.unwrap_or_else(|| panic!("no line has {words:?}: {:#?}", self.lines)).as_str()
    }

    fn text_after(&self, words: &str) -> &str {
        self.line(words).split_once(words).expect("the line has them").1.trim()
    }

    fn number_after(&self, words: &str) -> u64 {
        let digits: String =
            self.text_after(words).chars().take_while(char::is_ascii_digit).collect();
        digits.parse().expect(words)
    }

    fn address(&self) -> &str {
        self.text_after("Dashboard: http://").trim_end_matches("/ui/")
    }

    fn api(&self) -> Client {
        Client::new(self.address().parse().expect("an address"))
    }

    fn wait(&mut self) -> ExitStatus {
        let timeout = Duration::from_secs(30);
        within(timeout, "the demo ends", || self.child.try_wait().expect("it is ours"))
    }

    /// Checks that everything is gone by the time that the demo exits.
    fn assert_ends_cleanly(mut self, stop: impl FnOnce(&mut Child)) {
        let children = process::children(self.child.id());
        assert!(children.len() >= 3, "{children:?}");
        assert!(!is_empty(self.temporary.path()));
        stop(&mut self.child);
        assert_eq!(self.wait().code(), Some(0));
        assert!(!children.into_iter().any(process::lives));
        assert!(is_empty(self.temporary.path()));
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn command(temporary: &Path, listen: &str) -> Command {
    let mut command = process::clean_command(leasehold_bin());
    command.args(["demo", "--listen", listen]).env("TMPDIR", temporary).current_dir(temporary);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().expect("it exists").next().is_none()
}
