//! Turns facts about this node into *concerns*, the problems that `leasehold attention` lists for
//! an operator, and merges the concerns of several members.
//!
//! Each function looks for one condition and writes its message. They read nothing but their
//! arguments, so they can be tested without a node. A new concern's code must also be listed in
//! `gauges.rs`.

use leasehold_node::{OtherCluster, Retention, Surroundings, Usage, WHICH_IS_REAL};
use leasehold_wire::api::{About, Concern, Severity, Time};
use std::time::Duration;

/// What this node knows about itself and the cluster at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen<'a> {
    /// Whether this node knows of a leader.
    pub(crate) leader: bool,
    /// What an admin should do, if this node is waiting for its move to a new address to be
    /// confirmed. It replaces the general advice in the concern `no_leader`.
    pub(crate) move_advice: Option<&'a str>,
    pub(crate) storage_full: bool,
    /// Whether the disk is too full to reserve the space that releases may need.
    pub(crate) reserve_incomplete: bool,
    /// For how long all grants are still refused at most, after a restore or a loss of log entries.
    /// It is 0 without such a *grant pause*.
    pub(crate) pause_ms: u64,
    pub(crate) last_token: u64,
    /// The highest token that is known to exist outside this cluster, for example in fenced
    /// storage.
    pub(crate) outside_token: u64,
    /// Other members that do not answer.
    pub(crate) unreachable: &'a [u64],
    /// Other voters that answer and could not help to form a quorum, with the reason.
    pub(crate) unhealthy: &'a [(u64, &'static str)],
    /// The id of a member, and the address of a second process that claims to be that member.
    pub(crate) twin: Option<&'a (u64, String)>,
    pub(crate) panics: u64,
    pub(crate) oldest_waiter_ms: u64,
    /// The lock and the client of the oldest waiter.
    pub(crate) oldest_waiter: (&'a str, &'a str),
    pub(crate) usage: &'a [Usage],
}

/// A *bound*, a limit such as the number of grants, is reported once this percentage of it is in
/// use.
const NEAR: u64 = 80;

/// A waiter is reported once it has waited longer than this. The Prometheus alert has the same
/// threshold.
const OLD_WAITER_MS: u64 = 900_000;

/// The bounds that are meant to be reached, and so are never reported. At such a bound the oldest
/// items are dropped, and no request is refused.
const ROLLING: &[&str] = &["history_max", "remembered_max"];

/// The concerns about the clients' requests, for which it does not matter which node saw them.
const OF_TRAFFIC: &[&str] = &[
    "always_shed",
    "expiries",
    "grants_lost",
    "holder_stuck",
    "holders_slow",
    "job_failed",
    "job_overdue",
    "old_waiter",
    "policy_denies",
    "policy_failing",
];

/// How long `history_truncated` is reported after records were last dropped early. The history
/// drops records in batches, and the concern must not disappear between two of them.
const TRUNCATED_FOR: Duration = Duration::from_secs(3_600);

const STATUS: &str = "leasehold cluster status";

/// Whether a concern with this code is about the whole cluster, and not about the node that reports
/// it.
pub(crate) fn is_of_cluster(code: &str) -> bool {
    OF_TRAFFIC.contains(&code) || matches!(code, "on_hold" | "backups_outrun")
}

/// Adds the concerns that follow from `seen` to the given `concerns`, and sorts them all, worst
/// first.
pub(crate) fn concerns(
    seen: &Seen<'_>,
    mut concerns: Vec<Concern<'static>>,
) -> Vec<Concern<'static>> {
    let one_each = [
        no_leader(seen),
        storage_full(seen).or_else(|| storage_low(seen)),
        grants_paused(seen),
        tokens_behind(seen),
        unreachable(seen),
        unhealthy(seen),
        seen.twin.map(duplicate_node),
        panicked(seen),
        old_waiter(seen),
    ];
    concerns.extend(one_each.into_iter().flatten().chain(seen.usage.iter().filter_map(near)));
    sort(&mut concerns);
    concerns
}

/// Adds the concerns of the member `node` to `listed`, marked with that member's id.
///
/// A concern is left out if the same one is listed already, with at least the same severity.
/// Concerns about whom that member can reach are left out too, because they say nothing about the
/// cluster.
pub(crate) fn add_remote<'a>(listed: &mut Vec<Concern<'a>>, node: u64, mut more: Vec<Concern<'a>>) {
    // `Critical` sorts before `Warning`, so `<=` means at least as severe.
    let says = |old: &Concern<'_>, new: &Concern<'_>| {
        old.code == new.code
            && old.severity <= new.severity
            && old.about.binding == new.about.binding
            && old.about.resource == new.about.resource
    };
    more.retain(|new| {
        !matches!(&*new.code, "no_leader" | "members_unreachable")
            && !listed.iter().any(|old| says(old, new))
    });
    for mut concern in more {
        concern.about.node = Some(node);
        if !OF_TRAFFIC.contains(&&*concern.code) {
            concern.message = concern.message_naming_node().into();
        }
        listed.push(concern);
    }
    sort(listed);
}

/// Replaces all listed concerns that have the code of `concern` with that one.
pub(crate) fn replace<'a>(listed: &mut Vec<Concern<'a>>, concern: Concern<'a>) {
    listed.retain(|old| old.code != concern.code);
    listed.push(concern);
    sort(listed);
}

fn sort(concerns: &mut [Concern<'_>]) {
    concerns.sort_by(|a, b| (a.severity, &a.code).cmp(&(b.severity, &b.code)));
}

fn no_leader(seen: &Seen<'_>) -> Option<Concern<'static>> {
    (!seen.leader).then(|| {
        let advice = seen
            .move_advice
            .unwrap_or("Check that a majority of the nodes run and reach each other");
        let finding = "There is no leader: nothing is granted, renewed or released.";
        Concern::new(Severity::Critical, "no_leader", finding, 0, 1).advise(&format!("{advice}."))
    })
}

fn storage_full(seen: &Seen<'_>) -> Option<Concern<'static>> {
    seen.storage_full.then(|| {
        let finding = "The disk of this node is full, or too few voters have disk space.";
        let advice = "Acquires are refused while the leader or a majority of the voters lacks \
            space, but releases still work. Free some space.";
        Concern::new(Severity::Critical, "storage_full", finding, 1, 0).advise(advice).see(STATUS)
    })
}

fn storage_low(seen: &Seen<'_>) -> Option<Concern<'static>> {
    seen.reserve_incomplete.then(|| {
        let finding = "The disk of this node is too full to set aside the space that is reserved \
            for releasing locks, so releases may fail if it fills up.";
        let advice = "Free three times as much space as `--reserve-bytes`.";
        Concern::new(Severity::Warning, "storage_low", finding, 1, 0).advise(advice)
    })
}

fn grants_paused(seen: &Seen<'_>) -> Option<Concern<'static>> {
    (seen.pause_ms > 0).then(|| {
        let pause = roughly(seen.pause_ms);
        let finding = "The service was restored from a backup, or may have lost the end of its \
            Raft log.";
        let advice = format!(
            "It grants nothing for {pause} at most, until all earlier leases must have expired. If \
             all holders have stopped, an admin can end the grant pause early."
        );
        Concern::new(Severity::Warning, "on_hold", finding, seen.pause_ms, 0)
            .advise(&advice)
            .see("leasehold cluster lift-hold --reason TEXT")
    })
}

fn tokens_behind(seen: &Seen<'_>) -> Option<Concern<'static>> {
    let Seen { last_token, outside_token, .. } = *seen;
    (outside_token > last_token).then(|| {
        let finding = format!(
            "This cluster's last fencing token is {last_token}, but storage, a fence check or this \
             node's token floor reports the higher token {outside_token}."
        );
        let advice = "Storage that has seen such a token from an earlier installation refuses \
            lower tokens: restart every node with `--token-floor auto --fence-url URL` or \
            `--token-floor N`.";
        Concern::new(Severity::Warning, "tokens_behind", finding, last_token, outside_token)
            .advise(advice)
    })
}

fn unreachable(seen: &Seen<'_>) -> Option<Concern<'static>> {
    let message = match seen.unreachable {
        [] => return None,
        [id] => format!("Node {id} does not answer this node."),
        [others @ .., last] => {
            let others: Vec<_> = others.iter().map(u64::to_string).collect();
            format!("Nodes {} and {last} do not answer this node.", others.join(", "))
        }
    };
    let count = seen.unreachable.len() as u64;
    Some(Concern::new(Severity::Warning, "members_unreachable", message, count, 0).see(STATUS))
}

fn unhealthy(seen: &Seen<'_>) -> Option<Concern<'static>> {
    let each = seen.unhealthy.iter().map(|(id, why)| format!("Node {id} is reachable, but {why}."));
    let finding = Vec::from_iter(each).join(" ");
    let advice = "Such a voter cannot help to form a quorum.";
    let count = seen.unhealthy.len() as u64;
    (count > 0).then(|| {
        Concern::new(Severity::Warning, "members_unfit", finding, count, 0)
            .advise(advice)
            .see(STATUS)
    })
}

pub(crate) fn learners_waiting(ids: &[u64]) -> Concern<'static> {
    let finding =
        format!("The learners {ids:?} have not been promoted, and do not count towards a quorum.");
    let advice = "Run `leasehold cluster replace` if they take the place of lost nodes, or else \
        `leasehold cluster promote ID` for each.";
    Concern::new(Severity::Warning, "learners_waiting", finding, ids.len() as u64, 0)
        .advise(advice)
        .see(STATUS)
}

/// The concern that this node is in contact with another cluster, or else that it is a cluster of
/// one although its settings list other nodes.
pub(crate) fn surroundings(found: &Surroundings) -> Option<Concern<'static>> {
    if let Some(OtherCluster { address, may_stop_a_start, .. }) = &found.other_cluster {
        let threat = match may_stop_a_start {
            true => " After a cold start, this cluster may give way to that one and exit.",
            false => "",
        };
        let finding = format!(
            "The node at \"{address}\" belongs to another cluster, and one of the two lists the \
             other's address."
        );
        let advice = format!(
            "If both serve the same clients, they grant the same locks.{threat} Stop one of them, \
             or remove the address from `--peers` or `--join`. {WHICH_IS_REAL}."
        );
        return Some(
            Concern::new(Severity::Critical, "other_cluster", finding, 1, 0)
                .advise(&advice)
                .see(STATUS),
        );
    }
    let count = found.listed.len() as u64;
    (count > 0).then(|| {
        let finding = format!(
            "This node is a cluster of one, although `--peers` or `--join` lists {}.",
            found.listed.join(", ")
        );
        let advice = format!(
            "Promote those nodes once they have joined with empty data directories, or remove \
             their addresses. {WHICH_IS_REAL}."
        );
        Concern::new(Severity::Warning, "cluster_of_one", finding, count, 0)
            .advise(&advice)
            .see(STATUS)
    })
}

pub(super) fn history_truncated(retention: &Retention) -> Option<Concern<'static>> {
    if retention.dropped_early_ago? > TRUNCATED_FOR {
        return None;
    }
    let max_bytes = retention.max_bytes?;
    let since = Time(retention.complete_since_ms?);
    let finding = format!(
        "This node's grant history has reached its size limit of {max_bytes} bytes, so grants that \
         ended before {since} were dropped early."
    );
    let advice = "Locks and the audit log are not affected. Enlarge the volume, raise \
        `--history-max-bytes`, or lower the retention.";
    let concern =
        Concern::new(Severity::Warning, "history_truncated", finding, 1, 0).advise(advice);
    Some(concern.see("leasehold retention show"))
}

fn duplicate_node((id, address): &(u64, String)) -> Concern<'static> {
    let finding = format!(
        "Two processes run as node {id}: somebody started a copy of its data directory. The later \
         one, with the peer address \"{address}\", was turned away."
    );
    let advice = "Stop every copy: copies that reach each other grant the same locks and tokens as \
        this cluster.";
    Concern::new(Severity::Critical, "duplicate_node", finding, *id, 0).advise(advice)
}

fn panicked(seen: &Seen<'_>) -> Option<Concern<'static>> {
    (seen.panics > 0).then(|| {
        let finding = "A request failed with 500 because of a bug in Leasehold.";
        let advice = "The log has the details; please report it.";
        Concern::new(Severity::Warning, "handler_panicked", finding, seen.panics, 0).advise(advice)
    })
}

fn old_waiter(seen: &Seen<'_>) -> Option<Concern<'static>> {
    (seen.oldest_waiter_ms > OLD_WAITER_MS).then(|| {
        let (resource, client) = seen.oldest_waiter;
        let finding = format!(
            "`{client}` has waited for `{resource}` for {}.",
            roughly(seen.oldest_waiter_ms)
        );
        let advice = "If that is normal, as for a standby worker, run `leasehold domains set \
            DOMAIN --long-waits`.";
        let about = About {
            resource: Some(resource.into()),
            client_id: Some(client.into()),
            ..About::default()
        };
        Concern::new(Severity::Warning, "old_waiter", finding, seen.oldest_waiter_ms, OLD_WAITER_MS)
            .advise(advice)
            .about(about)
            .see("leasehold locks --state contended --sort waiting")
    })
}

/// Formats a duration in the largest unit of which it has at least two, such as "3 hours".
pub(super) fn roughly(ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let unit = units.into_iter().find(|(unit, _)| ms >= 2 * unit);
    let (unit, name) = unit.unwrap_or((1_000, "seconds"));
    match ms.saturating_add(unit / 2) / unit {
        // Only seconds can have a count of 1, because the larger units are used from 2 on.
        1 => "1 second".to_owned(),
        count => format!("{count} {name}"),
    }
}

/// The concern that a bound is reached, or nearly so.
fn near(usage: &Usage) -> Option<Concern<'static>> {
    let percent = u128::from(usage.used) * 100 / u128::from(usage.max.max(1));
    if percent < u128::from(NEAR) || ROLLING.contains(&usage.name) {
        return None;
    }
    let (severity, state) = if usage.used >= usage.max {
        (Severity::Critical, "is reached: requests that need more are refused")
    } else {
        (Severity::Warning, "is nearly reached: at the limit, requests are refused")
    };
    let Usage { name, used, max } = *usage;
    let concern = |finding: String| Concern::new(severity, name, finding, used, max);
    if name != "memory_max_bytes" {
        return Some(concern(format!("The limit {name} {state} ({used} of {max} in use).")));
    }
    let finding = format!(
        "The limit {name} {state}. This node needs {} MiB, and its memory limit less a margin is \
         {} MiB.",
        used >> 20,
        max >> 20
    );
    let advice = "Look for a flood of locks, waiters or client ids with `leasehold stats`, or give \
        every member more memory.";
    Some(concern(finding).advise(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(seen: &Seen<'_>) -> Vec<(Severity, String)> {
        concerns(seen, Vec::new())
            .into_iter()
            .map(|one| (one.severity, one.code.into_owned()))
            .collect()
    }

    const WELL: Seen<'_> = Seen {
        leader: true,
        move_advice: None,
        storage_full: false,
        reserve_incomplete: false,
        pause_ms: 0,
        last_token: 7,
        outside_token: 7,
        unreachable: &[],
        unhealthy: &[],
        twin: None,
        panics: 0,
        oldest_waiter_ms: 900_000,
        oldest_waiter: ("r", "c"),
        usage: &[],
    };

    #[test]
    fn all_is_well_until_something_is_not() {
        assert_eq!(codes(&WELL), []);
        assert_eq!(
            codes(&Seen {
                leader: false,
                move_advice: None,
                storage_full: true,
                reserve_incomplete: true,
                pause_ms: 9,
                last_token: 7,
                outside_token: 8,
                unreachable: &[4],
                unhealthy: &[(2, "its disk is full")],
                twin: Some(&(3, "b:7171".to_owned())),
                panics: 2,
                oldest_waiter_ms: 900_001,
                oldest_waiter: ("r", "c"),
                usage: &[],
            }),
            [
                (Severity::Critical, "duplicate_node".to_owned()),
                (Severity::Critical, "no_leader".to_owned()),
                (Severity::Critical, "storage_full".to_owned()),
                (Severity::Warning, "handler_panicked".to_owned()),
                (Severity::Warning, "members_unfit".to_owned()),
                (Severity::Warning, "members_unreachable".to_owned()),
                (Severity::Warning, "old_waiter".to_owned()),
                (Severity::Warning, "on_hold".to_owned()),
                (Severity::Warning, "tokens_behind".to_owned()),
            ]
        );
    }

    #[test]
    fn the_journal_records_the_whole_finding_and_no_advice() {
        let seen = Seen { oldest_waiter_ms: 1_200_000, oldest_waiter: ("St. Ives", "c"), ..WELL };
        let waiter = old_waiter(&seen).expect("the waiter is old");
        let finding = "`c` has waited for `St. Ives` for 20 minutes.";
        let advice = "If that is normal, as for a standby worker, run `leasehold domains set \
            DOMAIN --long-waits`.";
        assert_eq!(waiter.message, format!("{finding} {advice}"));
        assert_eq!(crate::attention::entry(&waiter, 0).detail, finding);

        let mut full = storage_full(&Seen { storage_full: true, ..WELL }).expect("it is full");
        full.about.node = Some(2);
        assert_eq!(
            crate::attention::entry(&full, 0).detail,
            "The disk of node 2 is full, or too few voters have disk space."
        );
    }

    #[test]
    fn another_member_adds_only_what_is_new() {
        let mut listed = concerns(&Seen { pause_ms: 1, ..WELL }, Vec::new());
        let remote = Seen { pause_ms: 2, leader: false, storage_full: true, ..WELL };
        add_remote(&mut listed, 3, concerns(&remote, Vec::new()));
        let named =
            listed.iter().map(|it| (&*it.code, it.message.starts_with("The disk of node 3")));
        assert_eq!(named.collect::<Vec<_>>(), [("storage_full", true), ("on_hold", false)]);
    }

    #[test]
    fn bounds_count_from_four_fifths_on_except_those_that_roll() {
        let one = |name, used| Usage { name, used, max: 10 };
        let usage = [
            one("a_max", 7),
            one("b_max", 8),
            one("c_max", 10),
            one("history_max", 10),
            Usage { name: "tokens", used: u64::MAX, max: u64::MAX },
        ];
        assert_eq!(
            codes(&Seen { usage: &usage, ..WELL }),
            [
                (Severity::Critical, "c_max".to_owned()),
                (Severity::Critical, "tokens".to_owned()),
                (Severity::Warning, "b_max".to_owned()),
            ]
        );
    }
}
