//! A whole node in a directory of its own.

use super::*;
use crate::answer::Call;
use crate::config::NodeConfig;
use crate::leader::retention::trim_all;
use crate::storage::testing::until_closed;
use crate::verbs::lists::LocksFilter;
use leasehold_core::command::{Caller, GrantRef};
use leasehold_core::{ClientId, Owner, Principal, RequestId, ResourceName, command};
use std::path::Path;

pub(crate) async fn start(dir: &Path) -> Node {
    let config = NodeConfig { reserve_bytes: 0, ..NodeConfig::new(1, dir.to_owned()) };
    let metrics = Metrics::new(&prometheus::Registry::new()).expect("a fresh registry");
    until_closed(dir).await;
    Node::start(config, metrics).await.expect("the node starts")
}

/// An acquire without a wait, for ten minutes.
pub(crate) fn acquire(node: &Node, resource: &str) -> command::Acquire {
    command::Acquire {
        resource: ResourceName::parse(resource).expect("a name"),
        owner: Owner {
            principal: Principal::parse("anonymous").expect("a name"),
            client: ClientId::parse("w1").expect("a name"),
        },
        basis: command::Basis::Single { lease: node.new_lease_id(), ttl_ms: 600_000 },
        mode: command::Mode::Exclusive,
        wait: false,
        request_id: None,
        claim_ms: None,
        keep_place: false,
        holding: Vec::new(),
        address: None,
        metadata: None,
        priority: 0,
        ttl_cap_ms: None,
        permits: None,
        policies: None,
        approval: Default::default(),
        job: None,
    }
}

/// Copies an idle node's files, as a kill would leave them.
pub(crate) fn crash_image(dir: &Path) -> tempfile::TempDir {
    let image = tempfile::tempdir().expect("a directory");
    for entry in std::fs::read_dir(dir).expect("the directory is there") {
        let entry = entry.expect("it can be listed");
        std::fs::copy(entry.path(), image.path().join(entry.file_name())).expect("a copy");
    }
    image
}

/// The commit index is stored with the next entry, so a killed node applies its newest entry only
/// when it leads again. A stale read must not see the state before that.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_serves_nothing_older_than_what_it_had_acknowledged() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path()).await;
    for round in 0..10 {
        let request = acquire(&node, &format!("r/{round}"));
        node.acquire(Call::now(), request, 0).await.expect("a grant");
        let image = crash_image(dir.path());
        let again = start(image.path()).await;
        let filter = LocksFilter { limit: 100, ..LocksFilter::default() };
        let page = again.locks(filter, true).await.expect("a stale read").value;
        assert_eq!(page.items.len(), round + 1, "round {round}");
        again.shutdown().await;
    }
    node.shutdown().await;
}

/// A renewal may shorten a TTL. The next leader must assume that the client relies on the longer
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn the_latest_end_of_a_lease_counts_its_longest_ttl() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path()).await;
    let request = acquire(&node, "shortened");
    let command::Basis::Single { lease, ttl_ms } = request.basis else { panic!("it is") };
    let caller = Caller {
        principal: request.owner.principal.clone(),
        client: Some(request.owner.client.clone()),
    };
    let resource = request.resource.clone();
    let granted = node.acquire(Call::now(), request, 0).await.expect("a grant");
    let grant = GrantRef { resource, token: granted.grant.token, caller };
    node.renew(Call::now(), grant, Some(2_000.into())).await.expect("it is ours");
    let seen = loop {
        let seen = node.lease(lease).await.expect("it lives").value;
        if seen.earliest_end_in_ms < ttl_ms {
            break seen;
        }
    };
    assert_eq!(seen.ttl_ms, 2_000);
    let election_ms = runtime::ms(node.inner.replica.timing.election());
    assert_eq!(seen.latest_end_in_ms, ttl_ms + election_ms);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watcher_moves_past_other_changes_without_running() {
    use futures_util::FutureExt as _;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path()).await;
    let filter = crate::WatchFilter::Prefix("mine".into());
    let mut watch = node.watch(filter, None).await.expect("it leads");
    assert!(watch.next().now_or_never().is_none());
    let take = |name| node.acquire(Call::now(), acquire(&node, name), 0);
    let other = take("other").await.expect("a grant").revision;
    assert!(watch.position() >= other, "a trim of that change would be a gap");
    let mine = take("mine").await.expect("a grant").revision;
    take("later").await.expect("a grant");
    assert_eq!(watch.position(), mine - 1);
    let Ok(crate::Watched::Changes(changes)) = watch.next().await else { panic!("no gap") };
    assert_eq!(changes.iter().map(|change| change.revision).collect::<Vec<_>>(), [mine]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_goes_on_until_every_old_request_is_forgotten() {
    /// More than one entry forgets.
    const REQUESTS: usize = 5_000;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path()).await;
    let withdraw = |nth: usize| {
        let command::Acquire { mut owner, resource, .. } = acquire(&node, "r");
        owner.client = ClientId::parse(&format!("job-{nth}")).expect("a name");
        let request_id = RequestId::parse("1").expect("an id");
        node.withdraw(Call::now(), command::Withdraw::new(owner, request_id, resource))
    };
    futures_util::future::join_all((0..REQUESTS).map(withdraw)).await;
    assert_eq!(node.table().counts().ended, REQUESTS);

    trim_all(node.batcher().clone(), u64::MAX, 0).await;
    assert_eq!(node.table().counts().ended, 0);
    node.shutdown().await;
}
