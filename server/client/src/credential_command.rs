//! Runs a shell command that prints a credential, within bounds on its time and output.
//!
//! The command runs from a thread of the client, in its own process group. `exec` reaps every child, so
//! the exit status comes through the pipe, and a watchdog in the group ends the command.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// This is twice the size of a token with hundreds of groups.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Runs `$1`, and prints its exit status between two NUL bytes.
///
/// `leasehold exec` and process 1 reap every child. So `wait` may not get the status, and a signal
/// from here could hit a reused id. Instead, a watchdog in the process group kills that group when
/// its input closes, which also happens if this process dies. With SIGTTIN ignored, a prompt fails
/// and does not stop the watchdog.
const WRAPPER: &str = r#"trap '' TTIN TTOU
exec 3<&0
{ read -r line <&3; kill -s KILL 0; } >/dev/null 2>&1 &
/bin/sh -c "$1" </dev/null 3<&-
code=$?
{ kill -s KILL $!; wait $!; } 2>/dev/null
printf '\000%s\000' "$code""#;

/// The credential that `command` prints. An error quotes neither, since both may hold a secret.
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
    drop(wrapper.stdin.take());
    let _ = wrapper.wait();
    printed
}

/// Does not wait for the end of the pipe, which an agent that the command started may keep open.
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
    // A quote shows that the issuer's JSON was not unpacked.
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
