//! Detects a connection pooler that shares server sessions between clients, such as PgBouncer in
//! transaction mode.
//!
//! `fence test` cannot work behind such a pooler. It changes session settings, holds a
//! session-level advisory lock, and identifies its sessions by the process id of their *backend*,
//! the server process.

use super::connect::{Database, value};
use crate::error::Error;
use tokio_postgres::Client;

/// How often the probe is repeated, because a busy pool may return the same backend a few times by
/// chance.
const ROUNDS: usize = 8;

/// Fails unless each connection keeps a backend to itself, as it does without a pooler or in
/// session mode.
///
/// The probe asks two connections for their backend's process id, many times. A pool that reuses
/// its most recent backend gives both connections the same id. A pool that rotates its backends
/// gives one connection changing ids. The probe leaves no setting behind on any backend.
pub(super) async fn require_sessions(database: &Database) -> Result<(), Error> {
    let (one, other) = (database.connect().await?, database.connect().await?);
    let (first, second) = (backend(&one).await?, backend(&other).await?);
    // Each connection asks twice in a row. If they strictly alternated, a pool that rotates between
    // two backends would always give each connection the same one.
    let turns = [(&one, &first), (&one, &first), (&other, &second), (&other, &second)];
    for (client, expected) in turns.repeat(ROUNDS) {
        if first == second || backend(client).await? != *expected {
            return Err(Error::Refused(
                "the database address is a connection pooler that shares sessions, such as \
                 PgBouncer in transaction mode, and `fence test` needs dedicated sessions: give \
                 the address of PostgreSQL itself, or of a pool with pool_mode = session; nothing \
                 was changed"
                    .to_owned(),
            ));
        }
    }
    Ok(())
}

async fn backend(client: &Client) -> Result<Option<String>, Error> {
    value(client, "SELECT pg_backend_pid()").await
}
