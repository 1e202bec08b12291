//! The exit codes of all commands. They follow `sysexits.h` where that has a fitting code. Scripts
//! and service units depend on them, so they must not change.

/// A refusal that no other code covers.
pub const REFUSED: u8 = 1;
/// `policy apply --check`: the cluster differs from the file.
pub const DIFFERS: u8 = 2;
/// Wrong use of the command line, or a request that cannot be understood.
pub const USAGE: u8 = 64;
/// No server could be reached, or none was able to serve the request.
pub const UNAVAILABLE: u8 = 69;
/// A part of the program itself could not start, or stopped by itself.
pub const FAILED: u8 = 70;
/// Writing to standard output failed. A closed pipe does not count. For `exec`, a process of the job
/// was stopped before it had finished.
pub const OUTPUT: u8 = 74;
/// `serve`: the storage has failed, for example in a sync. Nothing was acknowledged after the
/// failure.
pub const DISK: u8 = 74;
/// The lock was not granted, because it is held, the wait has timed out, or the service refused the
/// request because of load.
pub const NOT_GOT: u8 = 75;
/// The lock was lost, or had ended.
pub const LOST: u8 = 76;
/// `serve`: the node was removed from its cluster. Starting it again changes nothing.
pub const REMOVED: u8 = 77;
/// `serve`: the cluster or the data directory needs a newer release.
pub const OUTDATED: u8 = 78;
/// `fence-proxy`: writes were still in flight when the grace period of the shutdown ended.
pub const UNCLEAN: u8 = 79;
/// `serve`: this node's state differs from the majority's, or its data directory is a copy or is
/// marked as one that must not be started again.
pub const DIVERGED: u8 = 80;
/// `exec`: the command exists, but cannot be executed.
pub const COMMAND_NOT_EXECUTABLE: u8 = 126;
/// `exec`: there is no such command.
pub const COMMAND_NOT_FOUND: u8 = 127;

/// The summary of the client commands' exit codes, for their `--help`.
pub const HELP: &str = "\
Exit codes: 0 success, 1 request refused, 64 usage error, 69 service unavailable, 74 the output could
not be written, 75 the lock was not acquired (held by another client, wait timed out, or request
shed), 76 the lock was lost or had already ended.";
