//! Handles a Redis server that is one node of a Redis Cluster, for the `leasehold fence` commands.
//!
//! Each primary has its own functions, settings and keys, so a command covers only the node that it
//! was given. It does not go on to the other primaries, because the addresses that a cluster
//! announces may be unreachable behind a tunnel or NAT. Instead it warns, and lists them. That is
//! not an error, because a script may be running the command on one primary after another.

use super::connect::{Server, text};
use crate::error::Error;
use crate::report::{Finding, Severity};
use ::redis::aio::MultiplexedConnection;
use ::redis::{Value, cmd};
use std::collections::HashMap;

/// The code of the finding that a command has covered one node of a cluster.
pub const ONE_NODE: &str = "one_cluster_node";

/// How many names [`served_name`] tries. Even if a primary serves only a hundredth of the hash
/// slots, one of so many names almost surely belongs to it.
const NAMES_MAX: usize = 1_000;

/// A warning that names the other primaries, if the server shares a cluster with any.
pub async fn uncovered(server: &Server) -> Result<Option<Finding>, Error> {
    Ok(finding(&mut server.connect().await?).await)
}

pub(super) async fn finding(connection: &mut MultiplexedConnection) -> Option<Finding> {
    if !is_node(connection).await {
        return None;
    }
    let reply = cmd("CLUSTER").arg("NODES").query_async::<String>(connection).await;
    let others = match reply.as_deref().map(other_primaries) {
        Ok(addresses) if addresses.is_empty() => return None,
        Ok(addresses) => format!("the primaries at {}", addresses.join(", ")),
        Err(_) => "its other primaries, which this user may not list (CLUSTER NODES)".to_owned(),
    };
    let detail = format!("this command covers only one node of a Redis Cluster, and not {others}");
    let advice = "run the command on every primary: each has its own functions, settings and keys";
    Some(Finding::new(Severity::Warning, ONE_NODE, detail, advice))
}

/// Whether the server is a node of a cluster. This asks with `HELLO`, because an ACL can deny
/// `INFO` and `CLUSTER` but not that command.
pub(super) async fn is_node(connection: &mut MultiplexedConnection) -> bool {
    let reply = cmd("HELLO").query_async::<HashMap<String, Value>>(connection).await;
    let fields = reply.unwrap_or_default();
    fields.get("mode").and_then(text).as_deref() == Some("cluster")
}

/// The addresses of the other primaries that serve slots, in a reply to `CLUSTER NODES`.
fn other_primaries(nodes: &str) -> Vec<&str> {
    let mut addresses = Vec::new();
    for line in nodes.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // Only a primary has slots, and they follow the first eight fields.
        let [_id, address, flags, _, _, _, _, _, _first_slots, ..] = fields[..] else { continue };
        if !flags.contains("myself") {
            addresses.push(address.split('@').next().unwrap_or(address));
        }
    }
    addresses.sort_unstable();
    addresses
}

/// Finds a resource name for `fence test` whose keys this node serves. It tries `start` followed by
/// `end`, and then inserts `-1`, `-2` and so on between them, until the node does not redirect.
pub(super) async fn served_name(
    connection: &mut MultiplexedConnection,
    start: &str,
    end: &str,
) -> Result<String, Error> {
    let mut name = format!("{start}{end}");
    for number in 1..=NAMES_MAX {
        let fence = format!("fence:{{{name}}}");
        let reply = cmd("EXISTS").arg(fence).query_async::<Value>(connection).await;
        // Only a redirection matters here. Any other error will recur in the test, which reports
        // it.
        let is_redirected = reply.is_err_and(|error| error.redirect_node().is_some());
        if !is_redirected {
            return Ok(name);
        }
        name = format!("{start}-{number}{end}");
    }
    Err(Error::Refused(
        "this node of a Redis Cluster serves none of the test's keys: give the address of a \
         primary that has slots"
            .to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_and_replaced_primaries_are_not_listed() {
        let nodes = "\
a1 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-5460
b2 10.0.0.3:6379@16379,redis-3.example master - 0 17 3 connected 10923-16000 16001-16383
c3 10.0.0.4:6379@16379 slave a1 0 17 1 connected
d4 10.0.0.5:6379@16379 master,fail - 12 11 2 disconnected
e5 10.0.0.2:6379@16379 master - 0 17 4 connected 5461-10922
";
        assert_eq!(other_primaries(nodes), ["10.0.0.2:6379", "10.0.0.3:6379"]);
    }
}
