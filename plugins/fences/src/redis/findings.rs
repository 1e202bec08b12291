//! The checks of `fence status` for Redis: finds server settings under which the fence can lose a
//! token.
//!
//! The fence keeps each resource's highest token in an ordinary Redis key. If that key is evicted,
//! or loses a write in a crash or a failover, stale lock holders can write again.

use super::cluster;
use super::connect::text;
use super::library::VERSION;
use crate::error::Error;
use crate::report::{Finding, Severity};
use ::redis::aio::MultiplexedConnection;
use ::redis::{Value, cmd};

/// Runs all checks that the connected user is allowed to make. `version` is that of the installed
/// function library, if there is one.
pub(super) async fn of(
    connection: &mut MultiplexedConnection,
    version: Option<i64>,
) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    if version.is_some_and(|version| version < VERSION) {
        let detail = format!(
            "version {} of Leasehold's Redis function library is installed, but the current \
             version is {VERSION}",
            version.unwrap_or_default()
        );
        let advice = "run `leasehold fence install`";
        found.push(Finding::new(Severity::Warning, "kit_old", detail, advice));
    }
    found.extend(cluster::finding(connection).await);
    // Check the replication before the settings. Hosted servers often deny `CONFIG`, which ends the
    // checks below, but still answer `INFO`.
    found.extend(of_replicas(connection).await);
    let Some(policy) = setting(connection, "maxmemory-policy").await else {
        found.push(Finding::new(
            Severity::Note,
            "settings_hidden",
            "the connected Redis user may not read the server's settings (CONFIG GET), so \
             eviction and persistence were not checked",
            "run `leasehold fence status` with a user who may CONFIG GET",
        ));
        return Ok(found);
    };
    let limit = setting(connection, "maxmemory").await.unwrap_or_default();
    found.extend(of_eviction(&policy, &limit));
    let appended = setting(connection, "appendonly").await.unwrap_or_default();
    let synced = setting(connection, "appendfsync").await.unwrap_or_default();
    found.extend(of_persistence(&appended, &synced));
    if setting(connection, "no-appendfsync-on-rewrite").await.as_deref() == Some("yes") {
        let detail = "no-appendfsync-on-rewrite is yes: Redis does not sync during a background \
                      save or rewrite, whatever appendfsync says";
        let advice = "set no-appendfsync-on-rewrite no, or a crash during a save loses tokens \
                      that were acknowledged";
        found.push(Finding::new(Severity::Warning, "not_durable", detail, advice));
    }
    Ok(found)
}

/// The finding for a `maxmemory-policy` that may evict the fence's keys. `limit` is `maxmemory`. If
/// it is 0, nothing is evicted yet, so the finding is only a note.
fn of_eviction(policy: &str, limit: &str) -> Option<Finding> {
    if policy == "noeviction" {
        return None;
    }
    // The `volatile-` policies evict only keys with a time to live, and the fence's keys have none.
    let volatile = policy.starts_with("volatile-");
    let severity = if volatile || limit == "0" { Severity::Note } else { Severity::Hole };
    let detail = format!(
        "maxmemory-policy is {policy}, maxmemory is {limit} bytes: under a memory limit, Redis \
         can evict the keys that store the highest tokens"
    );
    let advice = "set maxmemory-policy noeviction: once a fence key is evicted, stale tokens are \
                  accepted again";
    (!volatile).then(|| Finding::new(severity, "eviction", detail, advice))
}

/// The finding for a server that acknowledges writes before they are on disk. The arguments are the
/// settings `appendonly` and `appendfsync`.
fn of_persistence(appended: &str, synced: &str) -> Option<Finding> {
    if appended == "yes" && synced == "always" {
        return None;
    }
    let detail = format!(
        "appendonly is {appended}, appendfsync is {synced}: Redis acknowledges writes before they \
         are on disk"
    );
    // Advise `CONFIG SET`, and not an edit of the configuration file. If `appendonly` is first
    // turned on by a restart, Redis starts empty.
    let advice = "run CONFIG SET appendonly yes and CONFIG SET appendfsync always, and then CONFIG \
                  REWRITE, or a crash loses the most recently recorded tokens";
    Some(Finding::new(Severity::Warning, "not_durable", detail, advice))
}

/// The finding for a server that is a replica, or has replicas.
async fn of_replicas(connection: &mut MultiplexedConnection) -> Option<Finding> {
    let mut ask = cmd("INFO");
    ask.arg("replication");
    let reply = text(&ask.query_async::<Value>(connection).await.ok()?)?;
    if reply.lines().any(|line| line.trim() == "role:slave") {
        let detail = "this Redis server is a replica: its tokens may lag, and its settings say \
                      nothing about the primary";
        let advice = "give the address of the primary, here and as --fence-url";
        return Some(Finding::new(Severity::Warning, "is_replica", detail, advice));
    }
    let replicas = reply.lines().find_map(|line| line.strip_prefix("connected_slaves:"))?.trim();
    (replicas != "0").then(|| {
        let detail = format!(
            "there are {replicas} replicas, and Redis replicates asynchronously: it acknowledges \
             a write before the replicas have it"
        );
        let advice = "after a failover the new primary may not know the highest tokens: calling \
                      WAIT after leasehold_seal reduces that risk, but Redis cannot remove it";
        Finding::new(Severity::Warning, "async_replica", detail, advice)
    })
}

/// The value of a server setting. `None` if it cannot be read, for example because of an ACL.
async fn setting(connection: &mut MultiplexedConnection, name: &str) -> Option<String> {
    let mut ask = cmd("CONFIG");
    ask.arg("GET").arg(name);
    match ask.query_async::<Value>(connection).await.ok()? {
        Value::Array(pair) => text(pair.get(1)?),
        Value::Map(pairs) => text(&pairs.first()?.1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_loses_a_fence_is_found() {
        assert_eq!(of_eviction("noeviction", "100"), None);
        assert_eq!(of_eviction("volatile-lru", "100"), None);
        let found = |limit| of_eviction("allkeys-lru", limit).map(|finding| finding.severity);
        assert_eq!(found("100"), Some(Severity::Hole));
        assert_eq!(found("0"), Some(Severity::Note));
        assert_eq!(of_persistence("yes", "always"), None);
        for (appended, synced) in [("no", "always"), ("yes", "everysec")] {
            assert!(of_persistence(appended, synced).is_some());
        }
    }
}
