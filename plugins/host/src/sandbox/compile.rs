//! Compiles an upload in a child process, and loads the native code that the child returns.
//!
//! The child is this same executable, started with a special argument; `child.rs` describes the
//! messages. The child limits its own CPU time and memory, and the parent kills it at a deadline.
//! If the child dies without a reply, its exit status and its standard error tell whether the
//! upload exceeded a limit or the machine is to blame.

use super::cache::Verified;
use super::child::LIMITS_BYTES;
use super::errors::{Problem, Rejection, Step};
use super::limits::Limits;
use crate::platform;
use rustix::process::Signal;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};
use wasmtime::{Engine, component::Component};

#[cfg(not(test))]
const ARGUMENTS: &[&str] = &[super::child::COMPILE_COMMAND];
#[cfg(test)]
const ARGUMENTS: &[&str] = &["--ignored", "--nocapture", "sandbox::testing::compile_child"];

/// The only environment variable that the child inherits. Without it, the child may not find its
/// shared libraries.
const LIBRARIES: &str = "LD_LIBRARY_PATH";

static OTHER_ARGUMENTS: OnceLock<&[&str]> = OnceLock::new();

/// Sets the arguments with which this program must be started to reach [`super::compile_main`]. It
/// is for the tests of other crates, whose `main` belongs to the test harness.
pub fn start_compiler_with(arguments: &'static [&'static str]) {
    OTHER_ARGUMENTS.get_or_init(|| arguments);
}

/// The native code of a policy, as a child process has produced it. Loading other bytes would be
/// unsound, so only the two sources below may create this type.
pub(super) enum Artifact {
    /// Code that [`in_child`] has just received.
    New(Vec<u8>),
    /// Code from the cache on disk that has passed its checksum.
    Cached(Verified),
}

impl Artifact {
    pub(super) fn code(&self) -> &[u8] {
        match self {
            Self::New(code) => code,
            Self::Cached(verified) => verified.code(),
        }
    }

    pub(super) fn is_from_cache(&self) -> bool {
        matches!(self, Self::Cached(_))
    }

    #[expect(unsafe_code)]
    pub(super) fn load(&self, engine: &Engine) -> wasmtime::Result<Component> {
        // SAFETY: The bytes must be the unchanged output of `precompile_component`. A child process
        // of this same executable made them. They either came through an unnamed socket, or were
        // cached where no other user can write and have passed their checksum after being read into
        // memory.
        unsafe { Component::deserialize(engine, self.code()) }
    }
}

pub(super) fn in_child(upload: &[u8], limits: &Limits) -> Result<Artifact, Rejection> {
    run(upload, limits).unwrap_or_else(|error| {
        Err(Rejection::transient(Step::Compile, format!("cannot run the policy compiler: {error}")))
    })
}

/// Starts the child, and returns it with the parent's end of its socket. On Linux, the child is
/// killed if the calling thread ends.
pub(super) fn spawn() -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    let child = platform::own_program()?
        .args(*OTHER_ARGUMENTS.get().unwrap_or(&ARGUMENTS))
        .env_clear()
        .envs(std::env::var_os(LIBRARIES).map(|path| (LIBRARIES, path)))
        // By default mimalloc reserves 1 GiB before `main`, which the memory limit would miss.
        .env("MIMALLOC_ARENA_RESERVE", "32MiB")
        .stdin(OwnedFd::from(theirs))
        .stderr(Stdio::piped())
        .spawn()?;
    Ok((child, ours))
}

fn run(upload: &[u8], limits: &Limits) -> io::Result<Result<Artifact, Rejection>> {
    let (mut child, socket) = spawn()?;
    let began = Instant::now();
    let reply = thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        let reply = thread::Builder::new()
            .spawn_scoped(scope, move || sender.send(exchange(socket, upload, limits)))
            .map(|_| receiver.recv_timeout(limits.compile_wall));
        if !matches!(reply, Ok(Ok(_))) {
            let _ = child.kill();
        }
        reply
    });
    // If this program is process 1, another thread reaps all children, so the status may be gone.
    let status = child.wait().ok();
    let Ok(reply) = reply? else {
        let problem = stopped("ms", limits.compile_wall.as_millis() as u64);
        return Ok(Err(Rejection::transient(Step::Compile, problem)));
    };
    Ok(reply.ok().and_then(decode).unwrap_or_else(|| {
        let said = child.stderr.and_then(|pipe| io::read_to_string(pipe).ok()).unwrap_or_default();
        Err(cause_of_death(status, said.trim(), began.elapsed(), limits))
    }))
}

/// Parses the child's reply. Returns `None` if the child died before the reply was complete.
fn decode(mut reply: Vec<u8>) -> Option<Result<Artifact, Rejection>> {
    match postcard::take_from_bytes::<Result<usize, Rejection>>(&reply).ok()? {
        (Ok(length), rest) if length == rest.len() => {
            reply.drain(..reply.len() - length);
            Some(Ok(Artifact::New(reply)))
        }
        (result, _) => result.err().map(Err),
    }
}

/// Sends the limits and the upload, and reads until the child closes the socket. The read needs no
/// limit, because the child checks the size of the compiled code.
fn exchange(mut child: UnixStream, upload: &[u8], limits: &Limits) -> io::Result<Vec<u8>> {
    child.read_exact(&mut [0])?;
    let mut padded = [0; LIMITS_BYTES];
    postcard::to_slice(limits, &mut padded).map_err(io::Error::other)?;
    child.write_all(&padded)?;
    child.write_all(upload)?;
    child.shutdown(std::net::Shutdown::Write)?;
    let mut reply = Vec::new();
    child.read_to_end(&mut reply)?;
    Ok(reply)
}

fn stopped(unit: &str, limit: u64) -> Problem {
    let message = format!("the policy compiler was stopped at its limit of {limit} {unit}");
    Problem { message, limit: Some(limit), measured: None }
}

/// Explains why the child ended without a reply. `said` is its standard error, and `ran` is how
/// long it ran. Without an exit status, a silent child that ran long enough is assumed to have hit
/// its CPU limit.
fn cause_of_death(
    status: Option<ExitStatus>,
    said: &str,
    ran: Duration,
    limits: &Limits,
) -> Rejection {
    let out_of_cpu = match status {
        Some(status) => status.signal() == Some(Signal::XCPU.as_raw()),
        None => said.is_empty() && ran.as_secs() >= limits.compile_cpu_seconds,
    };
    let problem = if out_of_cpu {
        stopped("s of CPU time", limits.compile_cpu_seconds)
    } else if said.contains("memory allocation") || said.contains("out of memory") {
        stopped("bytes of memory", limits.compile_bytes as u64)
    } else if said.contains("panicked") || said.contains("stack overflow") {
        format!("the compiler failed on the policy: {said}").into()
    } else {
        let how = status.map(|status| format!(" ({status})")).unwrap_or_default();
        let message = format!("the policy compiler exited unexpectedly{how}. {said}");
        return Rejection::transient(Step::Compile, message.trim_end().to_owned());
    };
    Rejection::new(Step::Compile, problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::Tier;

    #[test]
    fn a_partial_reply_is_never_an_artifact() {
        let whole = [0, 3, 7, 8, 9];
        assert!(
            matches!(decode(whole.to_vec()), Some(Ok(Artifact::New(code))) if code == [7, 8, 9])
        );
        assert!((0..whole.len()).all(|cut| decode(whole[..cut].to_vec()).is_none()));
    }

    #[test]
    fn a_death_is_blamed_on_the_upload_only_with_a_reason() {
        let killed = Some(ExitStatus::from_raw(Signal::KILL.as_raw()));
        for (status, said, seconds, transient) in [
            (killed, "", 6, true),
            (None, "", 1, true),
            (None, "", 6, false),
            (None, "memory allocation of 8 bytes failed", 1, false),
            (None, "thread 'main' panicked", 1, false),
        ] {
            let cause =
                cause_of_death(status, said, Duration::from_secs(seconds), Tier::Standard.limits());
            assert_eq!(cause.transient, transient, "{cause}");
        }
    }
}
