//! A program written against the Rust client of release 0.5.0. Never edit it: if it does not
//! compile or run, the client has broken its users.
//!
//! It uses what that release added: the calls and types of `api`, and the trace context.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_client::api::{self, Code, Error, Mode};
use leasehold_client::{Client, GrantsFilter, Guard, LeasesFilter, LocksFilter, Pages};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;
const MINUTE: Duration = Duration::from_secs(60);
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
/// The principal of the credential that takes the locks.
const WORKER: &str = "worker";

/// Runs against a new single node that requires credentials.
pub(crate) async fn main(url: String, admin_secret: PathBuf) -> Outcome {
    let builder = Client::builder().server(url.as_str()).client_id("billing").budget(MINUTE);
    let admin = builder.clone().credential_file(admin_secret).build()?;
    let secret = credential(&admin).await?;
    let worker = builder.credential(secret.as_str()).trace_context(current_trace).build()?;

    // Spawned, so the futures of these calls must be `Send`.
    tokio::spawn(async move {
        refusal(&worker).await?;
        semaphore(&worker).await?;
        waiter(&worker).await?;
        lists(&worker, &admin).await?;
        policies(&admin).await?;
        domains(&admin).await?;
        token_jump(&admin).await?;
        journal(&admin).await
    })
    .await?
}

fn current_trace() -> Option<String> {
    Some(format!("00-{TRACE_ID}-00f067aa0ba902b7-01"))
}

async fn credential(admin: &Client) -> Outcome<String> {
    let mut request = api::CreateCredential::new(api::Role::Client);
    request.principal = Some(WORKER.into());
    let calls: api::Calls<'_> = admin.api();
    let created: api::CredentialCreated = calls.create_credential(&request).await?.value;
    assert_eq!(created.credential.principal, WORKER);
    Ok(created.secret.ok_or("the service has made no secret")?)
}

async fn refusal(client: &Client) -> Outcome {
    let request: api::Acquiring = client.acquire("taken").ttl(HOUR).api();
    let held: Guard = request.await?;
    let second = client.acquire("taken").api().await;
    let error: Error = second.err().ok_or("it was granted twice")?;
    assert_eq!(error.code(), Some(Code::Held));
    let problem: &api::Problem<'static> = error.problem().ok_or("the service has not answered")?;
    assert_eq!(problem.trace_id.as_deref(), Some(TRACE_ID));
    let holders: &[api::Holder<'static>] = problem.holders.as_deref().ok_or("no holder")?;
    assert_eq!(holders[0].principal.as_deref(), Some(WORKER));

    let older = leasehold_client::Error::from(error.clone());
    assert_eq!(older.retry_after(), error.retry_after());
    assert!(matches!(Error::from(older), Error::Held(_)));
    held.release().await?;
    Ok(())
}

/// Takes all permits of `pool`, and keeps them.
async fn semaphore(client: &Client) -> Outcome {
    let guard: Guard = client.acquire("pool").ttl(HOUR).permits(3).api().await?;
    assert_eq!(guard.api_grant().permits, Some(3));
    let first: api::Grant<'static> = guard.into_api_grant();
    assert_eq!(first.slot, Some(0));
    let second = client.acquire("pool").ttl(HOUR).permits(3).api().grant().await?;
    assert_eq!(second.slot, Some(1));

    let mut permit = api::Acquire::new("pool", "billing");
    permit.ttl_ms = Some(HOUR_MS);
    permit.mode = Mode::Shared;
    permit.permits = Some(3);
    let operations = vec![api::Operation::Acquire(permit); 2];
    let batch: api::BatchResults<'static> = client.api().batch(operations).await?.value;
    assert_eq!(batch.results[0].grant.as_ref().ok_or("no grant")?.slot, Some(2));
    assert_eq!(batch.results[1].problem.as_ref().ok_or("no refusal")?.code, Code::Held);
    Ok(())
}

async fn waiter(client: &Client) -> Outcome {
    let reports = client.with_client_id("reports");
    let request = reports.acquire("pool").ttl(HOUR).permits(3).wait(Duration::from_millis(200));
    let over = request.request_id("in line").keep_place().api().grant().await;
    assert!(matches!(over, Err(Error::WaitTimeout(_))));

    let lock: api::Lock<'static> = client.api().lock("pool").await?.value;
    assert!(!lock.election);
    let waiter: &api::Waiter<'static> = &lock.queue[0];
    assert_eq!((waiter.principal.as_deref(), waiter.permits), (Some(WORKER), Some(3)));

    let why: api::Why<'static> = client.api().why("pool", "reports").await?.value;
    assert_eq!(why.semaphore.ok_or("no semaphore")?.used, 3);
    let why: api::Why<'static> = client.api().why_request("pool", "in line").await?.value;
    assert_eq!(why.waiter.ok_or("it does not wait")?.client_id, "reports");
    Ok(())
}

async fn lists(client: &Client, admin: &Client) -> Outcome {
    let pages: Pages<api::LockSummary<'static>, Error> = client.api().locks(LocksFilter::default());
    let locks = pages.all().await?;
    assert_eq!(locks[0].holders[0].principal.as_deref(), Some(WORKER));

    let grants: Vec<api::GrantRecord<'static>> =
        client.api().grants(GrantsFilter::default()).all().await?;
    assert_eq!((grants[0].slot, grants[0].permits), (Some(2), Some(3)));

    let open = api::OpenLease { client_id: "billing".into(), ttl_ms: HOUR_MS, metadata: None };
    let id: api::HexId = client.open_lease_raw(&open).await?.lease_id;
    let lease: api::Lease<'static> = client.api().lease_status(id).await?.value;
    assert_eq!(lease.principal.as_deref(), Some(WORKER));
    let leases = admin.api().leases(LeasesFilter::default()).all().await?;
    assert!(leases.iter().any(|lease| lease.lease_id == id));
    Ok(())
}

async fn policies(client: &Client) -> Outcome {
    let calls = client.api();
    let mut rule = api::SetBinding::new("jobs/**", "client-quota");
    rule.settings = api::Settings::from([("max_held".to_owned(), api::SettingValue::Int(1))]);
    rule.mode = Some(api::BindingMode::Shadow);
    rule.count_by = Some(api::CountBy::Pattern);
    let shadow: api::Binding = calls.set_binding("quota", &rule, None, None).await?.value;
    rule.mode = Some(api::BindingMode::Enforce);
    let enforced = calls.set_binding("quota", &rule, Some(shadow.current.revision), None).await?;

    client.acquire("jobs/1").ttl(HOUR).api().grant().await?;
    let Err(Error::Denied(problem)) = client.acquire("jobs/2").api().await else {
        return Err("the quota has not denied it".into());
    };
    assert_eq!(problem.binding.as_deref(), Some("quota"));

    let revision = enforced.current.revision;
    calls.roll_back_binding("quota", None, revision, Some("it is too strict")).await?;
    let binding: api::Binding = calls.binding("quota").await?.value;
    let earlier: api::EarlierActivity = binding.earlier_activity.ok_or("no earlier activity")?;
    assert_eq!((earlier.revision, earlier.verdicts.deny), (revision, 1));
    let bindings: Vec<api::Binding> = calls.bindings().all().await?;
    assert_eq!(bindings[0].current.mode, api::BindingMode::Shadow);

    let version = shadow.current.version;
    let request =
        api::PolicyRequest { resource: "jobs/3".into(), ttl_ms: HOUR_MS, ..Default::default() };
    let mut test = api::TestPolicy::new(request, rule.settings.clone());
    test.load.client_held = 1;
    let tested: api::PolicyTested = calls.test_policy("client-quota", version, &test).await?.value;
    assert_eq!(tested.outcome.map(|outcome| outcome.verdict), Some(api::Verdict::Deny));

    let backtest = api::Backtest { binding: Some("quota".into()), pattern: None, settings: None };
    let found: api::Backtested = calls.backtest("client-quota", version, &backtest).await?.value;
    assert!(found.coverage.is_some());
    Ok(())
}

async fn domains(client: &Client) -> Outcome {
    let mut settings = api::SetDomain::default();
    settings.queue_max = Some(5);
    settings.share = Some(3);
    client.api().set_domain("reports", &settings, None, None).await?;
    let domain: api::Domain<'static> = client.api().domain("reports").await?.value;
    assert_eq!((domain.queue_max, domain.share), (Some(5), Some(3)));
    let domains = client.api().domains().all().await?;
    assert_eq!(domains, [domain]);
    Ok(())
}

async fn token_jump(client: &Client) -> Outcome {
    let mut request = api::SetTokenJump::new(false);
    request.reason = Some("a column is too narrow".into());
    let jump: api::TokenJump = client.api().post("/v1/cluster/token-jump", &request).await?.value;
    assert_eq!(jump, api::TokenJump::new(false));

    let cluster: api::Cluster<'static> = client.api().cluster().await?.value;
    assert_eq!(cluster.token_jump, Some(false));
    assert!(cluster.command_version >= Some(6));
    assert_eq!(cluster.grant_pause_ms, None);
    Ok(())
}

/// Finds the denial of `policies`.
async fn journal(client: &Client) -> Outcome {
    let query = [("kind", "denial")];
    let journal: api::Journal = client.api().get("/v1/journal", &query).await?.value;
    assert!(journal.counts.contains(&api::JournalCount::new(api::JournalKind::Denial, 1)));
    let entry: &api::JournalEntry = &journal.entries[0];
    assert_eq!(entry.resource.as_deref(), Some("jobs/2"));
    assert_eq!(entry.binding.as_deref(), Some("quota"));
    Ok(())
}
