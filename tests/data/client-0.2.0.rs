//! A program written against the Rust client of release 0.2.0. Never edit it: if it does not
//! compile or run, the client has broken its users.

use std::future::IntoFuture as _;
use std::time::Duration;

use leasehold_client::fence::{Fence, MemoryFence, Options, Pass, Refused, Usage};
use leasehold_client::validity::Validity;
use leasehold_client::wire::{self, Code, EventKind, LockState, Mode, NodeRole, Operation};
use leasehold_client::{
    Acquire, Alarm, Answer, Backup, Belief, BootInstant, Builder, Client, Error, GrantsFilter,
    Guard, Lease, LeasesFilter, LocksFilter, Lost, Pages, State, Watch, WatchFilter, WatchItem,
    fencing_resource, new_request_id,
};

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

const HOUR: Duration = Duration::from_secs(3_600);
const MINUTE: Duration = Duration::from_secs(60);

/// Runs against a single node that has granted nothing yet.
pub(crate) async fn main(url: String) -> Outcome {
    let builder: Builder = Client::builder()
        .server(url.as_str())
        .servers(Vec::<String>::new())
        .client_id("billing")
        .on_warning(|_warning| {})
        .budget(MINUTE)
        .attempt_timeout(MINUTE)
        .connect_timeout(MINUTE)
        .watch_silence(MINUTE);
    let client = builder.clone().build()?.with_budget(MINUTE).failing_fast(MINUTE);
    assert!(matches!(builder.credential("a\nb").build(), Err(Error::Invalid(_))));
    assert_eq!(client.server_urls(), Client::new(url)?.server_urls());
    // Spawned, so the futures of all calls must be `Send`.
    tokio::spawn(async move {
        guards(&client).await?;
        leases(&client).await?;
        by_hand(&client).await?;
        operate(&client).await?;
        assert!(client.was_served());
        fence().await?;
        clocks()
    })
    .await?
}

fn shared_by_tasks<T: Send + Sync + Unpin + std::fmt::Debug + 'static>(_: &T) {}

fn advice(error: &Error) -> &'static str {
    match error {
        Error::Held(problem) | Error::WaitTimeout(problem) if problem.status == 409 => "later",
        Error::WouldDeadlock(_) | Error::Ended(_) => "start again",
        Error::Shed(_) | Error::Unavailable { detail: _, problem: _ } => "back off",
        Error::OutcomeUnknown { detail: _, problem: _, request_id: Some(_) } => "repeat",
        Error::Denied(_) | Error::Invalid(_) | Error::Problem(_) => "give up",
        Error::Transport { detail: _ } => "check the address",
        _ => "unknown",
    }
}

async fn guards(client: &Client) -> Outcome {
    let free: Answer<wire::Lock<'static>> = client.lock("invoice/1").await?;
    let Answer { value: lock, sent: _, revision, age_ms: _ } = free;
    let mut watch: Watch = client.watch(WatchFilter::Prefix("invoice/".into()), revision);
    match lock.state {
        LockState::Free => {}
        LockState::Held => return Err("the node is not new".into()),
    }

    let request: Acquire = client.acquire("invoice/1").ttl(HOUR).metadata("job", "7");
    shared_by_tasks(&request);
    let guard: Guard = request.mode(Mode::Exclusive).request_id(new_request_id()?).await?;
    shared_by_tasks(&guard);
    let [(name, token), (_, resource), _] = guard.fencing_headers();
    assert_eq!((name, token), ("Fencing-Token", guard.token().to_string()));
    assert_eq!(resource, fencing_resource(guard.resource()));
    assert!(guard.remaining() <= HOUR && !guard.valid_until().has_passed());
    assert_eq!((guard.mode(), guard.grant().ttl_ms), (Mode::Exclusive, 3_600_000));
    match guard.state() {
        State::Held | State::Uncertain => guard.closing(2 * HOUR).await,
        State::Lost => return Err(guard.lost().await.to_string().into()),
    }
    match watch.next().await.ok_or("the watch has ended")?? {
        WatchItem::Event(event) => assert_eq!(event.event, EventKind::Granted),
        WatchItem::Gap(wire::Gap { from, to }) => return Err(format!("{from} to {to}").into()),
    }

    let other = client.with_client_id("reports");
    let held = other.try_acquire("invoice/1").await.expect_err("it is held");
    assert_eq!((advice(&held), held.code(), held.retry_after()), ("later", Some(Code::Held), None));
    let hasty = other.acquire("invoice/1").wait(Duration::from_millis(10)).guard().await;
    assert!(matches!(hasty, Err(Error::WaitTimeout(_))));
    assert!(!other.cancel_wait("never sent").await?);
    client.why("invoice/1", other.client_id()).await?;

    let waiting = other.acquire("invoice/1").ttl(HOUR).claim(MINUTE).keep_place().wait(HOUR);
    let waiting = tokio::spawn(waiting.into_future());
    let (belief, token): (Belief, u64) = (guard.belief(), guard.token());
    let wire::Released { released, reason } = guard.release().await?;
    assert!(released && reason.is_none());
    assert_eq!(belief.changed(State::Held).await, State::Lost);
    assert_eq!((belief.lost().await, belief.lost_now()), (Lost::Released, Some(Lost::Released)));
    let next = waiting.await??.into_grant();
    assert!(next.token > token);
    other.release(&next.resource, next.token).await?;
    Ok(())
}

async fn leases(client: &Client) -> Outcome {
    let lease: Lease = client.open_lease(HOUR).await?;
    shared_by_tasks(&lease);
    let from = lease.acquire("accounts/1").await?;
    let to = lease.acquire("accounts/2").shared().holding(&from).await?;
    assert!(lease.remaining() <= HOUR && lease.state() != State::Lost);
    client.lease_status(lease.id()).await?;

    let filter = LeasesFilter { client_id: Some("billing".into()), limit: None, stale: false };
    assert_eq!(client.leases(filter).all().await?.len(), 1);
    let mut pages: Pages<wire::LockSummary<'static>> = client.locks(LocksFilter {
        prefix: Some("accounts/".into()),
        domain: None,
        client_id: None,
        state: None,
        limit: Some(1),
        stale: true,
    });
    let mut names = Vec::new();
    while let Some(page) = pages.next_page().await? {
        names.extend(page.items.iter().map(|lock| lock.resource.to_string()));
    }
    assert_eq!(names, ["accounts/1", "accounts/2"]);

    lease.end().await?;
    match to.lost().await {
        Lost::Released => Ok(()),
        Lost::Ended { code, how } => Err(format!("{code}: {how:?}").into()),
        other => Err(other.to_string().into()),
    }
}

async fn by_hand(client: &Client) -> Outcome {
    let open = wire::OpenLease { client_id: "billing".into(), ttl_ms: 3_600_000, metadata: None };
    let lease: wire::HexId = client.open_lease_raw(&open).await?.lease_id;
    let granted = client.acquire("raw/1").lease_id(lease.to_string()).grant().await?;
    assert!(granted.remaining() <= HOUR && granted.valid_until() > granted.sent);
    let token = granted.map(|grant| grant.token).value;
    client.keep_alive(lease).await?;
    assert!(client.renew("raw/1", token, None).await?.remaining() <= HOUR);
    let wire::FenceChecked { current, highest_token } = *client.fence_check("raw/1", token).await?;
    assert_eq!((current, highest_token), (true, Some(token)));

    let acquire = wire::Acquire {
        resource: "raw/2".into(),
        client_id: "billing".into(),
        ttl_ms: Some(3_600_000),
        lease_id: None,
        mode: Mode::Shared,
        wait_ms: 0,
        request_id: None,
        claim_ms: None,
        keep_place: false,
        holding: vec![wire::Holding { resource: "raw/1".into(), token }],
        metadata: Some(wire::Metadata(vec![("job".into(), "7".into())])),
    };
    let renew = wire::Renew { resource: "raw/1".into(), token, client_id: None, ttl_ms: None };
    let release = wire::Release { resource: "raw/1".into(), token, client_id: None };
    let batch = [Operation::Acquire(acquire), Operation::Renew(renew), Operation::Release(release)];
    for result in client.batch(batch.into()).await?.value.results {
        let wire::BatchResult { status, grant: _, renewed: _, released: _, problem } = result;
        assert_eq!((status, problem), (200, None));
    }
    client.end_lease(lease).await?;
    let ended = client.keep_alive(lease).await.expect_err("it has ended");
    assert_eq!(advice(&ended), "start again");
    assert_eq!(ended.problem().map(|problem| problem.code), Some(Code::LeaseEnded));

    let resource = Some("raw/1".to_owned());
    let filter = GrantsFilter { resource, token: None, client_id: None, at: None, limit: None };
    assert_eq!(client.grants(filter).all().await?.len(), 1);
    Ok(())
}

async fn operate(client: &Client) -> Outcome {
    let token = client.acquire("stuck/1").ttl(HOUR).grant().await?.token;
    let (resource, reason) = ("stuck/1".into(), "its worker is gone".into());
    let force = wire::ForceRelease { resource, token, reason, when: wire::ForceWhen::Now };
    assert!(client.force_release(&force).await?.ended);
    assert!(!client.audit().all().await?.is_empty());

    let settings = wire::SetDomain { queue_max: Some(5) };
    let created = client.create_domain("stuck", &settings, None).await?;
    let settings = wire::SetDomain { queue_max: Some(6) };
    let changed = client.set_domain("stuck", &settings, &created.version, Some("again")).await?;
    let outdated = client.reset_domain("stuck", &created.version, None).await;
    assert_eq!(outdated.err().and_then(|error| error.code()), Some(Code::PreconditionFailed));
    client.reset_domain("stuck", &changed.version, None).await?;
    assert!(client.policies().all().await?.is_empty() && client.bindings().all().await?.is_empty());

    let mut backup: Backup = client.backup().await?;
    assert!(backup.revision().is_some());
    while backup.next().await?.is_some() {}
    client.health().await?;
    client.attention().await?;
    let node_id = client.get::<wire::Stats<'static>>("/v1/stats", &[]).await?.node_id;

    // What a user's test would build in place of the answer.
    let made_up = wire::ClusterNode {
        id: node_id,
        peer_addr: "".into(),
        http_addr: "".into(),
        role: NodeRole::Leader,
        voter: true,
        log_index: None,
        committed_index: None,
        applied_index: None,
        snapshot_index: None,
        revision: None,
        version: None,
        commit: None,
        commands_version: None,
        raft_profile: None,
        uptime_ms: None,
        disk_free_bytes: None,
        storage_full: None,
        clock_ahead_ms: None,
        waits_for: None,
        unreachable: None,
    };
    let wire::Cluster { cluster_id: _, leader, term: _, this_node: _, mut nodes } =
        client.cluster().await?.value;
    nodes.push(made_up);
    for node in nodes {
        match node.role {
            NodeRole::Leader => assert_eq!(leader, Some(node.id)),
            NodeRole::Follower | NodeRole::Learner | NodeRole::Unreachable => {
                return Err("a single node leads".into());
            }
        }
    }
    Ok(())
}

async fn write(fence: &impl Fence, token: u64, usage: Usage) -> Result<(), Refused> {
    let _pass: Pass = fence.admit("ledger", token, usage).await?;
    Ok(())
}

async fn fence() -> Outcome {
    let fence = MemoryFence::with_options(Options::new().wait_max(MINUTE).resources_max(10));
    write(&fence, 33, Usage::Many).await?;
    assert_eq!(fence.seal("ledger", 34).await?, Some(33));
    match write(&fence, 33, Usage::Many).await {
        Err(Refused::Stale { resource: _, token: 33, highest: 34 }) => {}
        other => return Err(format!("{other:?}").into()),
    }
    write(&fence, 34, Usage::Once).await?;
    let used = write(&fence, 34, Usage::Once).await.expect_err("it has written");
    assert_eq!((used.code(), used.retry_after()), ("token_used", None));
    assert_eq!((fence.highest("ledger").await?, fence.stats().stale), (Some(34), 1));
    Ok(())
}

fn clocks() -> Outcome {
    let start = BootInstant::from_start(MINUTE);
    let mut validity = Validity::new(start, MINUTE);
    validity.doubt(start);
    assert_eq!(validity.state(start), State::Uncertain);
    assert_eq!(validity.lost(start.saturating_add(HOUR)), Some(Lost::ValidityOver));
    Ok(Alarm::new()?.set(Some(BootInstant::now().saturating_add(HOUR)))?)
}
