//! Reads the highest fencing token that the databases named by `--fence-url` have seen.
//!
//! A restored or new cluster must issue tokens above it, because those databases refuse a write
//! whose token is below one that they have seen.

use crate::failure::Failure;
use leasehold_fences::{postgres, redis};
use std::path::Path;
use std::time::Duration;

/// Returns the highest token, or 0 if there is none, and the database that has it. `limit` is the
/// timeout for each database.
///
/// The result and the error identify a database by its position in `urls`, counted from 1, because
/// a URL may contain a password and must not be printed.
pub async fn read(
    urls: &[String],
    ca_file: Option<&Path>,
    limit: Duration,
) -> Result<(u64, usize), (Failure, usize)> {
    let mut highest = (0, 0);
    for (number, url) in (1..).zip(urls) {
        let silent = || {
            leasehold_fences::Error::Unreachable(format!(
                "reading the highest fencing token timed out after {limit:?}"
            ))
        };
        let found = tokio::time::timeout(limit, highest_at(url, ca_file)).await;
        let token = found.unwrap_or_else(|_| Err(silent().into())).map_err(|why| (why, number))?;
        highest = highest.max((token.unwrap_or(0), number));
    }
    Ok(highest)
}

async fn highest_at(url: &str, ca_file: Option<&Path>) -> Result<Option<u64>, Failure> {
    let is = |schemes: [&str; 2]| schemes.iter().any(|scheme| url.starts_with(scheme));
    if is(["postgres://", "postgresql://"]) {
        return Ok(postgres::highest(&postgres::Database::new(url, ca_file)?).await?);
    }
    if is(["redis://", "rediss://"]) {
        let ca_file = ca_file.filter(|_| url.starts_with("rediss://"));
        return Ok(redis::highest(&redis::Server::new(url, ca_file)?).await?);
    }
    let scheme = url.split_once("://").map_or("no scheme", |(scheme, _)| scheme);
    Err(Failure::Usage(format!(
        "--fence-url with {scheme}: only postgres:// and redis:// storage can report its highest \
         token; for other storage, look up the highest token yourself and pass --token-floor N"
    )))
}
