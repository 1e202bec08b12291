//! The checks after a trial, on a healed and idle cluster.

use std::time::{Duration, Instant};

use leasehold_harness::{
    About, AddressBook, Breach, Client, Cluster, History, Roaming, Value, ask, encode, json, with,
    within,
};

use super::scene::Scene;
use super::small_history;
use super::workload::{END, Feature, PREFIX};
use crate::TIMEOUT;

const RECORDS_GAUGE: &str = "leasehold_history_records";
const POLL: Duration = Duration::from_millis(200);

/// Waits until all abandoned leases have expired.
#[track_caller]
pub(super) fn everything_ends(cluster: &Cluster) {
    let held = format!("/v1/locks?state=held&prefix={PREFIX}");
    let waited = format!("/v1/locks?state=contended&prefix={PREFIX}");
    within(TIMEOUT, "all that was held or waited for has ended", || {
        let mut client = connect(cluster, cluster.leader())?;
        let none = |page: Value| page["items"].as_array().is_some_and(Vec::is_empty);
        (none(get(&mut client, &held)?) && none(get(&mut client, &waited)?)).then_some(())
    });
}

/// Emits the event at which the watcher stops.
#[track_caller]
pub(super) fn mark_the_end(book: &AddressBook) {
    let mut client = Roaming::by(book.clone());
    let asked = with(ask(END, "last", 60_000), json!({"request_id": "last"}));
    let token = client.post("/v1/acquire-lock", &asked, TIMEOUT).expect("an answer").token();
    let body = json!({"resource": END, "token": token});
    client.post("/v1/release-lock", &body, TIMEOUT).expect("an answer").ok();
}

/// Checks the history, the watch stream and the nodes against each other.
#[track_caller]
pub(super) fn judge(cluster: &Cluster, scene: &Scene, events: &[Value]) {
    let breaches = if scene.workload.has(Feature::SmallHistory) {
        judge_trimmed(cluster, &scene.history, events)
    } else {
        judge_whole(cluster, &scene.history, events)
    };
    assert!(breaches.is_empty(), "{}", scene.history.explain(&breaches));
    metrics_agree(cluster, scene);
}

#[track_caller]
fn judge_trimmed(cluster: &Cluster, history: &History, events: &[Value]) -> Vec<Breach> {
    let resources = history.resources();
    await_agreement(cluster, "states", |id| {
        let mut state = state(&mut connect(cluster, id)?, &resources)?;
        // That of a free lock comes from the records, which each node trims at its own moments.
        for lock in state.iter_mut().filter_map(Value::as_object_mut) {
            lock.remove("last_token");
        }
        Some(state)
    });
    small_history::judge_records(cluster, history, events)
}

#[track_caller]
fn judge_whole(cluster: &Cluster, history: &History, events: &[Value]) -> Vec<Breach> {
    let resources = history.resources();
    let state_of = |id| state(&mut connect(cluster, id)?, &resources);
    let states = await_agreement(cluster, "states", state_of);
    let records = await_agreement(cluster, "records", |id| records_of(cluster, id));
    let newest = |resource: &str| {
        let lock = states.iter().find(|state| state["resource"] == resource);
        lock.and_then(|lock| lock["last_token"].as_u64()).unwrap_or(u64::MAX)
    };
    for (resource, token, _) in history.must_be_released() {
        if token > newest(&resource) {
            history
                .broken(About::grant(token), format!("{resource}: {token} is not known any more"));
        }
    }
    history.judge_record(&records);
    history.judge_events(events, &records);
    history.breaches()
}

/// Takes two locks and checks that each node's gauges match its lists.
#[track_caller]
fn metrics_agree(cluster: &Cluster, scene: &Scene) {
    let mut client = Roaming::by(cluster.book());
    for kept in ["end/1", "end/2"] {
        let asked = with(ask(kept, "last", 600_000), json!({"request_id": kept}));
        client.post("/v1/acquire-lock", &asked, TIMEOUT).expect("an answer").token();
    }
    for id in cluster.up() {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let counted = connect(cluster, id).and_then(|mut client| read_counts(&mut client));
            // The leader lists the records, and each node trims its own at other moments.
            let lists_own_records = !scene.workload.has(Feature::SmallHistory) || cluster.leads(id);
            let differs = |counts: &Vec<(&str, u64, u64)>| {
                let mut comparable =
                    counts.iter().filter(|(name, ..)| lists_own_records || *name != RECORDS_GAUGE);
                comparable.any(|(_, listed, value)| listed != value)
            };
            if counted.as_ref().is_some_and(|counts| !differs(counts)) {
                break;
            }
            assert!(Instant::now() < deadline, "node {id}, (gauge, listed, value): {counted:?}");
            std::thread::sleep(POLL);
        }
    }
}

/// Returns each gauge's name, listed count and value. `None` until the node has both locks.
fn read_counts(client: &mut Client) -> Option<Vec<(&'static str, u64, u64)>> {
    // Gauges lag, so they match only after the state has settled.
    let measured = client.try_call("GET", "/metrics", &[], b"").ok()?;
    let locks = get(client, "/v1/locks?limit=1000&consistency=stale")?;
    let locks = locks["items"].as_array()?;
    let sum = |field: &str| locks.iter().filter_map(|lock| lock[field].as_u64()).sum::<u64>();
    let leases = get(client, "/v1/leases?limit=1&consistency=stale")?["total"].as_u64()?;
    let ended = records(client)?.iter().filter(|record| !record["how"].is_null()).count() as u64;
    let listed = [
        ("leasehold_locks", locks.len() as u64),
        ("leasehold_grants", sum("holders_total")),
        ("leasehold_waiters", sum("queue_length")),
        ("leasehold_leases", leases),
        (RECORDS_GAUGE, ended),
        ("leasehold_state_diverged", 0),
    ];
    (locks.len() >= 2).then(|| {
        listed.iter().map(|(name, listed)| (*name, *listed, measured.metric(name))).collect()
    })
}

/// Polls until all nodes return the same values.
#[track_caller]
fn await_agreement(
    cluster: &Cluster,
    what: &str,
    ask: impl Fn(u64) -> Option<Vec<Value>>,
) -> Vec<Value> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut views: Vec<_> = cluster.up().into_iter().filter_map(&ask).collect();
        let differ = differences(&views);
        if views.len() == cluster.ids().len() && differ.is_empty() {
            return views.swap_remove(0);
        }
        assert!(Instant::now() < deadline, "{what} of {} nodes differ: {differ:#?}", views.len());
        std::thread::sleep(POLL);
    }
}

/// A sample of the values that some node lacks.
fn differences(views: &[Vec<Value>]) -> Vec<&Value> {
    // The search below is quadratic.
    if views.windows(2).all(|pair| pair[0] == pair[1]) {
        return Vec::new();
    }
    let everywhere = |one: &&Value| views.iter().all(|all| all.contains(one));
    views.iter().flatten().filter(|one| !everywhere(one)).take(20).collect()
}

/// A node's local view of each lock, followed by its lists.
fn state(client: &mut Client, resources: &[String]) -> Option<Vec<Value>> {
    let mut state = Vec::new();
    for resource in resources {
        let path = format!("/v1/lock?resource={}&consistency=stale", encode(resource));
        state.push(get(client, &path)?);
    }
    state.push(get(client, "/v1/locks?limit=1000&consistency=stale")?);
    // These reads are forwarded to the leader.
    for path in ["/v1/locks?limit=1000", "/v1/leases", "/v1/clients"] {
        state.push(get(client, path)?);
    }
    Some(state)
}

/// All grants that a node has on record. It must lead for that, because a follower forwards the read.
pub(super) fn records_of(cluster: &Cluster, id: u64) -> Option<Vec<Value>> {
    cluster.hand_over(Some(id));
    let records = records(&mut connect(cluster, id)?)?;
    cluster.leads(id).then_some(records)
}

/// All grants that the leader has on record.
pub(crate) fn records(client: &mut Client) -> Option<Vec<Value>> {
    list(client, "grants")
}

/// All pages of `/v1/<name>`.
pub(super) fn list(client: &mut Client, name: &str) -> Option<Vec<Value>> {
    let mut records = Vec::new();
    let mut path = format!("/v1/{name}?limit=1000");
    loop {
        let mut page = get(client, &path)?;
        records.append(page["items"].as_array_mut()?);
        match page["next_cursor"].as_str() {
            Some(cursor) => path = format!("/v1/{name}?limit=1000&cursor={}", encode(cursor)),
            None => return Some(records),
        }
    }
}

pub(super) fn connect(cluster: &Cluster, id: u64) -> Option<Client> {
    let client = Client::try_new(cluster.node(id).addr()).ok()?;
    client.patient_for(Duration::from_secs(20)).ok()
}

fn get(client: &mut Client, path: &str) -> Option<Value> {
    let answer = client.try_call("GET", path, &[], b"").ok()?;
    (answer.status == 200).then(|| answer.json())
}
