//! The Rust client's calls without a guard, against the real service.

use std::time::Duration;

use leasehold_client::api::{
    Acquire, Code, CreateCredential, ForceRelease, ForceWhen, Holding, LiftHold, Mode, NodeRole,
    OpenLease, Operation, Release, Renew, Role, SetDomain,
};
use leasehold_client::{Client, Error, GrantsFilter, LeasesFilter};

use crate::{configured, server};

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;

fn code_of<T>(outcome: Result<T, Error>) -> Option<Code> {
    outcome.err()?.code()
}

#[tokio::test]
async fn a_caller_renews_and_ends_a_lease_itself() -> Result<(), Error> {
    let server = server();
    let client = Client::builder().server(server.url()).client_id("a").build()?;
    let open = OpenLease { client_id: "a".into(), ttl_ms: HOUR_MS, metadata: None };
    let lease = client.open_lease_raw(&open).await?.lease_id;
    let token = client.acquire("r").lease_id(lease.to_string()).grant().await?.token;

    // The node was elected less than two TTLs ago, so a keep-alive lists the tokens.
    assert_eq!(client.keep_alive(lease).await?.tokens, Some(vec![token]));
    assert!(client.renew("r", token, None).await?.remaining() <= HOUR);
    assert!(client.fence_check("r", token).await?.current);
    assert_eq!(client.lease_status(lease).await?.grants_total, 1);
    assert_eq!(client.leases(LeasesFilter::default()).all().await?[0].lease_id, lease);

    let mut reader = Acquire::new("s", "a");
    reader.ttl_ms = Some(HOUR_MS);
    reader.mode = Mode::Shared;
    reader.holding = vec![Holding { resource: "r".into(), token }];
    let operations = vec![
        Operation::Acquire(reader),
        Operation::Renew(Renew::new("r", token)),
        Operation::Release(Release::new("r", token)),
    ];
    let batch = client.batch(operations).await?;
    let statuses: Vec<u16> = batch.results.iter().map(|result| result.status).collect();
    assert_eq!(statuses, [200; 3], "{batch:?}");

    client.end_lease(lease).await?;
    assert_eq!(code_of(client.keep_alive(lease).await), Some(Code::LeaseEnded));
    let filter = GrantsFilter { resource: Some("r".to_owned()), ..GrantsFilter::default() };
    assert_eq!(client.grants(filter).all().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_waiter_keeps_its_place_until_it_withdraws() -> Result<(), Error> {
    let server = configured().flag("--claim-window-ms", HOUR_MS).start();
    let holder = Client::builder().server(server.url()).client_id("a").build()?;
    holder.acquire("r").ttl(HOUR).grant().await?;

    let waiter = holder.with_client_id("b");
    let request = waiter.acquire("r").ttl(HOUR).wait(Duration::from_millis(200));
    let request = request.request_id("in line").keep_place();
    assert_eq!(code_of(request.clone().grant().await), Some(Code::WaitTimeout));
    let why = waiter.why_request("r", "in line").await?.value;
    assert_eq!(why.waiter.expect("it has kept its place").client_id, "b");
    assert_eq!(waiter.why("r", "b").await?.holders[0].client_id, "a");
    assert!(!waiter.cancel_wait("never sent").await?);

    request.clone().withdraw("in line").await?;
    assert!(waiter.lock("r").await?.queue.is_empty());
    let late_copy = request.grant().await;
    assert_eq!(code_of(late_copy), Some(Code::GrantEnded));
    Ok(())
}

#[tokio::test]
async fn an_operator_changes_a_domain_only_at_its_current_version() -> Result<(), Error> {
    let server = server();
    let client = Client::new(server.url())?;
    let mut settings = SetDomain::default();
    settings.queue_max = Some(5);
    let created = client.set_domain("reports", &settings, None, None).await?;
    settings.share = Some(3);
    client.set_domain("reports", &settings, Some(&created.version), Some("again")).await?;

    let changed = client.domain("reports").await?.value;
    assert_eq!(changed.queue_max, Some(5));
    assert_eq!(changed.share, Some(3));
    assert_eq!(client.domains().all().await?, std::slice::from_ref(&changed));

    let outdated = client.reset_domain("reports", &created.version, None).await;
    assert_eq!(code_of(outdated), Some(Code::PreconditionFailed));
    client.reset_domain("reports", &changed.version, None).await?;
    Ok(())
}

#[tokio::test]
async fn an_admin_operates_a_node_that_requires_credentials() -> Result<(), Error> {
    let server = configured().flag("--auth", "required").start();
    let builder = Client::builder().server(server.url());
    let secret_file = server.data_dir().join("admin-credential");
    let admin = builder.clone().credential_file(secret_file).build()?;

    let created = admin.create_credential(&CreateCredential::new(Role::Client)).await?.value;
    let worker = builder.credential(created.secret.expect("a new secret")).build()?;
    let token = worker.acquire("stuck").ttl(HOUR).grant().await?.token;
    admin.revoke_credential(&created.credential.id, Some("it has leaked")).await?;
    assert_eq!(code_of(worker.acquire("other").await), Some(Code::Unauthenticated));
    let signed_out = admin.end_sessions("jwt:pod-7", Some("it has left")).await;
    assert_eq!(code_of(signed_out), Some(Code::NotFound), "no rule admits that principal");

    let force = ForceRelease {
        resource: "stuck".into(),
        token,
        reason: "its worker is gone".into(),
        when: ForceWhen::Now,
    };
    assert!(admin.force_release(&force).await?.ended);
    assert!(admin.audit().all().await?.iter().any(|record| record.token == Some(token)));

    let mut backup = admin.backup().await?;
    assert!(backup.revision().is_some());
    while backup.next().await?.is_some() {}

    admin.health().await?;
    admin.attention().await?;
    assert_eq!(admin.cluster().await?.nodes[0].role, NodeRole::Leader);
    assert!(!admin.lift_hold(&LiftHold { reason: "nothing is held".into() }).await?.lifted);
    assert!(!admin.reopen_cluster("it was never closed").await?.closed);
    admin.confirm_move().await.expect_err("a node with a fixed id does not move");
    Ok(())
}
