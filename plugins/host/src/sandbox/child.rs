//! The child process that checks and compiles one uploaded policy. It never runs the policy's code.
//!
//! The child limits its own memory and CPU time before it reads the upload, so a file that makes
//! the compiler misbehave cannot harm the node. `compile.rs` has the parent's side.
//!
//! The child's standard input is a socket, over which the two exchange these messages:
//!
//! - The child sends one byte to say that it is ready.
//! - The parent sends the [`Limits`] and the upload, and closes its sending side.
//! - The child sends a `Result<usize, Rejection>`, and on success that many bytes of native code,
//!   the *artifact*.

use super::errors::{Problem, Rejection, Step};
use super::limits::Limits;
use super::{checkpoints, inspect, runtime};
use crate::platform;
use rustix::process::Resource;
use std::error::Error;
use std::io::{self, Read, Write};
use std::os::{fd::AsFd, unix::net::UnixStream};
use std::process::ExitCode;

/// The argument with which a program starts itself to compile a policy.
pub const COMPILE_COMMAND: &str = "compile-policy";

/// The [`Limits`] are padded to this size, so that the child reads none of the upload with them.
pub(super) const LIMITS_BYTES: usize = 512;

/// The whole `main` of a process that was started with [`COMPILE_COMMAND`].
pub fn compile_main() -> ExitCode {
    let Err(error) = serve() else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{COMPILE_COMMAND}: {error}");
    ExitCode::FAILURE
}

fn serve() -> Result<(), Box<dyn Error>> {
    let mut parent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    parent.peer_addr().map_err(
        |_| "this command is internal: to check a policy, run `leasehold policy check FILE`",
    )?;
    platform::die_with_parent()?;
    // If the parent died before the line above, no signal will come. But the parent sends work only
    // in reply to this byte, so an orphan gets none. The usual test for a parent id of 1 would not
    // work, because a node in a container is process 1 itself.
    parent.write_all(&[0])?;
    let mut padded = [0; LIMITS_BYTES];
    parent.read_exact(&mut padded)?;
    let limits = postcard::from_bytes(&padded)?;
    confine(&limits)?;
    let mut upload = Vec::new();
    parent.read_to_end(&mut upload)?;
    let artifact = compile(&upload, &limits);
    parent.write_all(&postcard::to_vec(&artifact.as_ref().map(Vec::len))?)?;
    Ok(parent.write_all(&artifact.unwrap_or_default())?)
}

fn confine(limits: &Limits) -> io::Result<()> {
    platform::limit_memory(limits.compile_bytes as u64)?;
    let seconds = limits.compile_cpu_seconds;
    // The soft limit is lower, so that the child dies of SIGXCPU, which tells the parent the cause.
    // The hard limit would send SIGKILL.
    platform::set_limit(Resource::Cpu, seconds, seconds + 1)?;
    platform::forbid_core_dumps()
}

fn compile(upload: &[u8], limits: &Limits) -> Result<Vec<u8>, Rejection> {
    let component = inspect::inspect(upload, limits)?;
    let artifact = wasmtime::Engine::new(&runtime::config(limits))
        .and_then(|engine| engine.precompile_component(&checkpoints::insert(&component)?))
        .map_err(|error| Rejection::new(Step::Compile, format!("{error:#}")))?;
    match Problem::above("bytes of compiled code", artifact.len(), limits.artifact_bytes) {
        Some(problem) => Err(Rejection::new(Step::Compile, problem)),
        None => Ok(artifact),
    }
}
