//! Detects a connection pooler that shares server sessions between clients.

use super::connect::{Database, value};
use crate::error::Error;
use tokio_postgres::Client;

/// A busy pool may return the same backend a few times by chance.
const ROUNDS: usize = 8;

/// Refuses unless each connection keeps a backend to itself, as it does directly or in session mode.
///
/// A pool that reuses its last backend gives two clients the same one; a pool that rotates gives one
/// client different ones. The probe leaves nothing on either.
pub(super) async fn require_sessions(database: &Database) -> Result<(), Error> {
    let (one, other) = (database.connect().await?, database.connect().await?);
    let (first, second) = (backend(&one).await?, backend(&other).await?);
    // Each asks twice in a row: strict turns would keep step with a rotation of two.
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
