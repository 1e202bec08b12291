//! Runs a shell command that prints a credential, with limits on its time and its output.
//!
//! The usual `wait` and `kill` are not reliable here, because this code also runs in
//! `leasehold exec` and as process 1, which reap every child. `wait` may then miss the exit status,
//! and `kill` could hit a process id that has been reused. So the command runs inside a wrapper
//! script, in a process group of its own. The wrapper prints the exit status to the pipe, and a
//! watchdog process in the group kills the group when we close the wrapper's standard input.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// The limit of the command's output: twice the size of a JWT that lists hundreds of groups.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Runs `$1`, and then prints its exit status between two NUL bytes.
///
/// The background job is the watchdog. It kills the process group when the wrapper's standard input
/// closes, which also happens if this process dies. The script ignores SIGTTIN and SIGTTOU, so a
/// command that prompts on the terminal fails instead of stopping the whole group, watchdog
/// included.
const WRAPPER: &str = r#"trap '' TTIN TTOU
exec 3<&0
{ read -r line <&3; kill -s KILL 0; } >/dev/null 2>&1 &
/bin/sh -c "$1" </dev/null 3<&-
code=$?
{ kill -s KILL $!; wait $!; } 2>/dev/null
printf '\000%s\000' "$code""#;

/// Returns the credential that `command` prints. An error quotes neither the command nor its
/// output, since both may contain a secret.
pub(crate) fn run(command: &str, timeout: Duration) -> Result<String, String> {
    let printed = output_of(command, timeout);
    let credential = printed.and_then(|printed| credential_in(&printed));
    credential.map_err(|why| format!("the credential command failed: {why}"))
}

fn output_of(command: &str, timeout: Duration) -> io::Result<String> {
    let mut wrapper = Command::new("/bin/sh")
        .args(["-c", WRAPPER, "sh", command])
        // A command that calls `leasehold` would otherwise run itself without end.
        .env_remove("LEASEHOLD_CREDENTIAL_COMMAND")
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::other(format!("/bin/sh cannot be started: {error}")))?;
    let mut output = wrapper.stdout.take().expect("the output is piped");
    let printed = read_until_status(&mut output, timeout);
    // If the command is still running, this makes the watchdog kill it.
    drop(wrapper.stdin.take());
    let _ = wrapper.wait();
    printed
}

/// Reads the output up to the second NUL byte. It does not wait for the end of the pipe, because a
/// background agent that the command has started may keep the pipe open.
fn read_until_status(output: &mut ChildStdout, timeout: Duration) -> io::Result<String> {
    let deadline = Instant::now() + timeout;
    let mut printed = String::new();
    let mut chunk = [0; 4096];
    while printed.matches('\0').count() < 2 {
        if !is_readable_by(output, deadline)? {
            return Err(io::Error::other(format!(
                "timed out: the command did not end within {timeout:?}"
            )));
        }
        let length = output.read(&mut chunk)?;
        if length == 0 {
            return Err(io::Error::other("it was killed"));
        }
        printed.push_str(&String::from_utf8_lossy(&chunk[..length]));
        if printed.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!(
                "its output exceeds the limit of {OUTPUT_BYTES_MAX} bytes"
            )));
        }
    }
    Ok(printed)
}

fn is_readable_by(output: &ChildStdout, deadline: Instant) -> io::Result<bool> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let left = Timespec::try_from(left).map_err(io::Error::other)?;
        match poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&left)) {
            Ok(ready) => return Ok(ready > 0),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn credential_in(printed: &str) -> io::Result<String> {
    let (text, status) = printed.split_once('\0').unwrap_or_default();
    let text = text.trim_start_matches('\u{feff}').trim();
    // A double quote shows that the command has printed the issuer's JSON instead of the token in
    // it.
    let is_word = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
    let why = match status.trim_end_matches('\0').parse::<u8>() {
        Ok(code @ 1..) => format!("it exited with status {code}"),
        // `jq -r` prints `null` for an answer without the token.
        Ok(0) if matches!(text, "" | "null") => "it printed no credential".to_owned(),
        Ok(0) if is_word => return Ok(text.to_owned()),
        _ => "it must print the credential alone, as one word without quotes".to_owned(),
    };
    Err(io::Error::other(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn only_one_word_of_a_command_that_succeeds_is_a_credential() {
        assert_eq!(run("cat; printf 'sesame\\r\\n'", TIMEOUT), Ok("sesame".to_owned()));
        for (command, words) in [
            ("echo sesame; exit 3", "exited with status 3"),
            ("true", "no credential"),
            ("echo null", "no credential"),
            ("echo hello; echo sesame", "the credential alone"),
            (r#"echo '{"value":"sesame"}'"#, "the credential alone"),
            ("yes sesame", "limit of 65536 bytes"),
        ] {
            let why = run(command, TIMEOUT).expect_err(command);
            assert!(why.contains(words) && !why.contains("sesame"), "{command}: {why}");
        }
    }

    #[test]
    fn a_command_that_hangs_is_ended() {
        let why = run("echo sesame; sleep 600", Duration::from_millis(50)).expect_err("it hangs");
        assert!(why.ends_with("did not end within 50ms"), "{why}");
    }
}
