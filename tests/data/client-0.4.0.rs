//! A program written against the Rust client of release 0.4.0. Never edit it: if it does not
//! compile or run, the client has broken its users.
//!
//! It uses what that release added, and every JSON shape that has more than one type in it. Struct
//! literals and patterns without `..` stop compiling if a type gains a field.

use std::borrow::Cow;
use std::fmt::Debug;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_client::testing::Fake;
use leasehold_client::wire::{self, Code, Mode, Shape, Time};
use leasehold_client::{
    AcquireAll, Client, Error, Guard, Guards, Lead, Leader, Lost, State, is_stale_token, lock_order,
};

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;
const MINUTE: Duration = Duration::from_secs(60);
/// The principal of the credential that takes the locks.
const WORKER: &str = "worker";

/// Runs against a new single node that requires credentials, and has an issuer named `jwt`.
pub(crate) async fn main(url: String, admin_secret: PathBuf) -> Outcome {
    types_have_both_paths();
    acquire_requests()?;
    other_requests()?;
    wrappers();
    helpers()?;
    fake().await?;

    let builder = Client::builder().server(url.as_str()).client_id("billing").budget(MINUTE);
    assert!(builder.clone().proxy("ftp://127.0.0.1").build().is_err());
    let admin = builder.clone().credential_file(admin_secret).build()?;
    let secret = credentials(&admin).await?;
    let leaving = builder.clone().credential(secret.as_str()).build()?;
    let worker = builder.credential_command(format!("echo {secret}")).build()?;
    assert_eq!(worker.credential_expires_in().await, None);

    election(&worker).await?;
    scheduled_job(&worker).await?;
    // Spawned, so the futures of these calls must be `Send`.
    tokio::spawn(async move {
        semaphore(&worker).await?;
        several_locks(&worker).await?;
        waiter(&worker).await?;
        leases(&worker).await?;
        history(&worker).await?;
        batch(&worker).await?;
        problem(&worker).await?;
        policies(&admin).await?;
        operate(&admin).await?;
        shutdown(&leaving).await
    })
    .await?
}

/// Compiles only if the root and the module name the same type, with the traits of the release.
macro_rules! same_types {
    ($($module:ident: $($name:ident $(<$($argument:tt),+>)?),+;)+) => {$($(
        let _: fn(wire::$module::$name $(<$($argument),+>)?) -> wire::$name $(<$($argument),+>)? =
            |value| value;
        is_plain_data::<wire::$name $(<$($argument),+>)?>();
    )+)+};
}

fn is_plain_data<T: Debug + Clone + PartialEq + Send + Sync + Unpin + 'static>() {}

fn types_have_both_paths() {
    same_types! {
        access: Access, AuthMode, Caller, CreateCredential, Credential, CredentialCreated,
            CredentialKind, CredentialRequest, CredentialRevoked, Denial, Role, Straggler,
            WithRule<u8>;
        acquire: Acquire<'static>, AcquireLock<'static>, AcquireRequest<'static>, Grant<'static>,
            Holding<'static>, PolicyVerdict<'static>;
        batch: Batch<'static>, BatchResult<'static>, BatchResults<'static>, Operation<'static>;
        binding: Binding, BindingActivity, BindingDeleted, BindingMatches, BindingMode,
            BindingRevision, BindingRole, BindingRule, CountBy, OnFailure, Rollback, SetBinding;
        closed: ClusterAccess, MemberAccess, Reopen<'static>;
        cluster: AddNode<'static>, BackupSaved, ChangeNode<'static>, Cluster<'static>,
            ClusterFounded, ClusterNode<'static>, ClusterReport<'static>, ClusterStatus<'static>,
            Empty, HoldLifted, LeadershipTransferred, LiftHold<'static>, MemberNetwork,
            MoveConfirmed, NodeChanged, NodeRole, NodeStanding, NodeStatus<'static>,
            TransferLeadership<'static>;
        code: Code;
        domain: Domain<'static>, DomainReset<'static>, DomainSettings<'static>, SetDomain,
            SetDomainSettings;
        facts: PolicyFacts, PreviousGrant;
        health_report: DeniedClient, HealthReport, LongHolder, RefusedLock, ShedDomain;
        history: EndedBy<'static>, EndedHow, GrantMatches<'static>, GrantRecord<'static>,
            GrantState;
        id: HexId;
        lease: KeepAlive<'static>, KeepAliveMany<'static>, KeptAlive<'static>,
            KeptAliveMany<'static>, Lease<'static>, LeaseEnded, LeaseGrant<'static>,
            LeaseOpened<'static>, OpenLease<'static>;
        lock: Holder<'static>, Lock<'static>, LockState, LockSummary<'static>,
            LockWithWait<'static>, Waiter<'static>;
        metadata: Metadata<'static>;
        mode: Mode;
        page: Page<'static, u8>;
        parse: Invalid;
        policy: PolicyAbout, PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyOutcome,
            PolicyRequest, SettingHelp, SettingProblem, SettingValue, Settings, Verdict;
        principals: LeaseWithPrincipal<'static>, WithPrincipals<u8>;
        problem: CycleStep<'static>, Problem<'static>;
        rehearsal: Backtest, BacktestChange, Backtested, Coverage, CoverageGap, PolicyTested,
            RefusedRequest, TestPolicy, TestPolicyWithFacts, VerdictCounts, WithCoverage<u8>;
        release: NotReleased, Release<'static>, Released;
        renew: DrainingGrant<'static>, EndedGrant<'static>, Renew<'static>, Renewed<'static>;
        retention: Retention, SetRetention;
        semaphore: Semaphore, Slot, WithSlot<u8>;
        stale: StaleHolder, StaleHolders;
        time: Time;
        why: Usage<'static>, Why<'static>, WhyState, WhyWithWait<'static>;
    }
}

fn field_names<'a, T: Shape<'a>>() -> Vec<&'static str> {
    T::FIELDS.iter().map(|field: &wire::parse::Field| field.name).collect()
}

/// For a type that can gain no field: it has those of the older type, and then exactly these.
fn assert_extends<'a, Old: Shape<'a>, New: Shape<'a>>(added: &[&'static str]) {
    assert_eq!(field_names::<New>(), [field_names::<Old>(), added.to_vec()].concat());
}

/// For a `#[non_exhaustive]` type, which may gain more.
fn assert_includes<'a, Old: Shape<'a>, New: Shape<'a>>(added: &[&'static str]) {
    let names = field_names::<New>();
    for name in [field_names::<Old>(), added.to_vec()].concat() {
        assert!(names.contains(&name), "{name} is not among {names:?}");
    }
}

fn plain_acquire(resource: &str) -> wire::Acquire<'_> {
    wire::acquire::Acquire {
        resource: Cow::Borrowed(resource),
        client_id: "billing".into(),
        ttl_ms: Some(HOUR_MS),
        lease_id: None,
        mode: Mode::Shared,
        wait_ms: 0,
        request_id: None,
        claim_ms: None,
        keep_place: false,
        holding: Vec::new(),
        metadata: None,
    }
}

fn permit_request(resource: &str, permits: u64) -> wire::AcquireRequest<'_> {
    let lock = wire::acquire::AcquireLock {
        resource: Cow::Borrowed(resource),
        client_id: "billing".into(),
        ttl_ms: Some(HOUR_MS),
        lease_id: None,
        mode: Mode::Shared,
        wait_ms: 0,
        request_id: None,
        claim_ms: None,
        keep_place: false,
        holding: Vec::new(),
        metadata: None,
        shed_early: true,
    };
    assert_eq!(wire::Acquire::from(lock.clone()), plain_acquire(resource));
    let mut request = wire::AcquireRequest::from(lock);
    assert_eq!((request.shed_early, request.permits), (true, None));
    request.permits = Some(permits);
    request
}

fn acquire_requests() -> Outcome {
    let request = permit_request("pool", 2);
    assert_eq!(wire::Acquire::from(request.clone()), plain_acquire("pool"));
    let body = serde_json::to_vec(&request)?;
    assert_eq!(wire::parse::<wire::AcquireRequest<'_>>(&body)?, request);
    let wire::Invalid { field, problem: _, allowed: _ } =
        wire::parse::parse::<wire::AcquireLock<'_>>(&body).err().ok_or("it has no permits")?;
    assert_eq!(field.as_deref(), Some("permits"));

    assert_eq!(wire::Acquire::FIELDS.len(), 11);
    assert_extends::<wire::Acquire<'_>, wire::AcquireLock<'_>>(&["shed_early"]);
    assert_includes::<wire::AcquireLock<'_>, wire::AcquireRequest<'_>>(&["permits"]);
    let wire::parse::Field { name, required, kind } = wire::AcquireRequest::FIELDS[0];
    assert_eq!((name, required), ("resource", true));
    assert!(matches!(kind, wire::parse::Kind::Text));

    assert_eq!(wire::Acquire::WAIT_MS_MAX, 60_000_u64);
    assert_eq!(wire::Acquire::HOLDING_MAX, 256_usize);
    assert_eq!(wire::Batch::OPERATIONS_MAX, 256_usize);
    assert_eq!([wire::PERMITS_MAX, wire::semaphore::PERMITS_MAX], [1_024_u16; 2]);
    Ok(())
}

fn other_requests() -> Outcome {
    assert_eq!(wire::CreateCredential::FIELDS.len(), 9);
    let of_rules = ["issuer", "claims", "replace", "unscoped"];
    assert_includes::<wire::CreateCredential, wire::CredentialRequest>(&of_rules);
    assert_eq!(wire::CreateCredential::SCOPES_MAX, 16_usize);
    assert_eq!(wire::CredentialRequest::CLAIMS_MAX, 8_usize);
    let rule: wire::CredentialRequest = wire::parse(br#"{"role": "viewer", "claims": ["a=b"]}"#)?;
    assert_eq!(rule.base.role, wire::Role::Viewer);
    assert_eq!(rule.claims, ["a=b"]);

    assert_extends::<wire::SetBinding, wire::BindingRule>(&["except", "count_by"]);
    let of_shares = ["share", "strict_latency", "long_waits"];
    assert_extends::<wire::SetDomain, wire::SetDomainSettings>(&of_shares);
    assert_eq!(wire::SetDomain::default(), wire::domain::SetDomain { queue_max: None });
    assert_eq!(wire::SetDomainSettings::SHARE_MAX, 1_000_u64);

    assert_eq!(field_names::<wire::TestPolicy>(), ["request", "load", "settings"]);
    assert_includes::<wire::TestPolicy, wire::TestPolicyWithFacts>(&["facts"]);
    assert!(wire::TestPolicyWithFacts::NESTED);
    let converted = wire::TestPolicyWithFacts::from(wire::TestPolicy::default());
    assert_eq!(converted, wire::TestPolicyWithFacts::default());
    assert!(field_names::<wire::PolicyFacts>().contains(&"permits"));
    assert!(field_names::<wire::SetRetention>().contains(&"history_max"));
    assert_eq!(field_names::<wire::Batch<'_>>(), ["operations"]);

    let reopen: wire::Reopen<'_> = wire::parse(br#"{"reason": "a test"}"#)?;
    assert_eq!(reopen.reason, "a test");
    Ok(())
}

/// A program may build the wrappers for its own tests, around any type.
fn wrappers() {
    let permit = wire::semaphore::WithSlot::new(7_u8, Some(1_u16), Some(2_u16));
    assert_eq!(*permit, 7);
    let wire::WithSlot { inner, slot, permits, .. } = permit;
    assert_eq!((inner, slot, permits), (7, Some(1), Some(2)));

    let slot = wire::semaphore::Slot::new(1_u16, 41_u64, 2_u16);
    assert_eq!((slot.slot, slot.token, slot.permits), (1, 41, 2));
    let mut lock = wire::principals::WithPrincipals::new(7_u8, vec![WORKER.to_owned()]);
    assert_eq!((*lock, lock.inner), (7, 7));
    assert_eq!(lock.semaphore, None);
    lock.semaphore = Some(wire::semaphore::Semaphore::new(2_u16, 1_usize, vec![slot]));
    assert_eq!(lock.semaphore.and_then(|semaphore| semaphore.slot_of(41)), Some(1));

    let claims = vec!["a=b".to_owned(), "c=d".to_owned()];
    let rule = wire::access::WithRule::new(7_u8, Some("sso".to_owned()), claims);
    assert_eq!((*rule, rule.base), (7, 7));
    assert_eq!(rule.rule().as_deref(), Some("a=b and c=d"));

    let gap = wire::rehearsal::CoverageGap::new("restart", "a node has restarted");
    assert_eq!((gap.code.as_str(), gap.message.as_str()), ("restart", "a node has restarted"));
    let coverage = wire::rehearsal::Coverage::new(Some(Time(1)), vec![gap], 3_u64);
    assert_ne!(coverage, wire::Coverage::default());
    let covered = wire::rehearsal::WithCoverage::new(7_u8, Some(coverage));
    assert_eq!((*covered, covered.inner), (7, 7));
    assert_eq!(covered.coverage.map(|coverage| coverage.more_refused), Some(3));

    let moved = wire::cluster::MoveConfirmed::new(vec![1], vec![2], Vec::new());
    assert_eq!((moved.moved, moved.missing, moved.unverified.len()), (vec![1], vec![2], 0));
    let stale = wire::stale::StaleHolder::new("a", 41, "billing", wire::EndedHow::Expired, Time(1));
    assert_eq!((stale.token, stale.late_ms), (41, 0));
    let member = wire::closed::MemberAccess::new(1, wire::AuthMode::Required, Vec::new());
    let access = wire::closed::ClusterAccess::new(true, vec![member]);
    assert!(access.warnings().is_empty());
    assert!(!access.summary().is_empty());
}

fn helpers() -> Outcome {
    assert_eq!(lock_order(vec!["b".into(), "a".into(), "b".into()])?, ["a", "b"]);
    let stale = std::io::Error::other(r#"token 1 of "a" is stale: the highest one seen is 2"#);
    assert!(is_stale_token(&stale));
    assert!(!is_stale_token(&std::io::Error::other("another error")));
    Ok(())
}

async fn fake() -> Outcome {
    let fake = Fake::new();
    let client: Client = fake.client();
    fake.refuse("nightly");
    assert!(matches!(client.acquire("nightly").await, Err(Error::Held(_))));
    fake.refuse_with("nightly", wire::Problem::new(403, Code::Forbidden, "out of scope"));
    assert!(matches!(client.acquire("nightly").await, Err(Error::Denied(_))));
    fake.allow("nightly");

    let guard = client.acquire("nightly").await?;
    assert_eq!(fake.held(), ["nightly"]);
    assert!(fake.lose("nightly"));
    assert_eq!(guard.state(), State::Lost);
    Ok(())
}

fn client_credential() -> wire::CreateCredential {
    wire::access::CreateCredential {
        role: wire::Role::Client,
        scopes: Vec::new(),
        read_scopes: Vec::new(),
        principal: None,
        expires_in_ms: None,
        jwt_subject: None,
        certificate_name: None,
        sha256: None,
        reason: Some("a new service".into()),
    }
}

/// Returns the secret of the worker.
async fn credentials(admin: &Client) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let mut rule = wire::CredentialRequest::from(client_credential());
    rule.issuer = Some("jwt".into());
    rule.claims = vec!["groups=payments".into()];
    rule.unscoped = true;
    let created: wire::WithRule<wire::CredentialCreated> =
        admin.request_credential(&rule).await?.value;
    assert_eq!(created.claims, rule.claims);
    assert!(created.issuer.is_some());
    assert_eq!(created.secret, None);
    let listed: wire::Page<'static, wire::WithRule<wire::Credential>> =
        admin.get("/v1/credentials", &[]).await?.value;
    let stored = listed.items.iter().find(|item| item.id == created.credential.id);
    assert_eq!(stored.and_then(wire::WithRule::rule).as_deref(), Some("groups=payments"));
    let wire::Empty {} = admin.end_sessions("jwt:pod-7", Some("it has left")).await?.value;

    let mut request: wire::CredentialRequest = client_credential().into();
    request.base.principal = Some(WORKER.into());
    let wire::WithRule { base, .. } = admin.request_credential(&request).await?.value;
    let wire::access::CredentialCreated { credential, secret } = base;
    let wire::access::Credential {
        id,
        principal,
        role: _,
        scopes: _,
        read_scopes: _,
        kind: _,
        subject: _,
        created_at: _,
        created_by: _,
        expires_at: _,
    } = credential;
    assert_eq!(principal, WORKER);

    // A replacement keeps the secret.
    request.replace = Some(id);
    assert_eq!(admin.request_credential(&request).await?.secret, None);
    Ok(secret.ok_or("the service has made no secret")?)
}

async fn election(client: &Client) -> Outcome {
    let candidate: Lead = client.lead("scheduler").ttl(HOUR).metadata("zone", "a");
    let schedule = async |term: &Guard| (term.token(), client.leader("scheduler").await);
    let (term, seen) = candidate.run(schedule).await?.ok_or("the client is closed")?;
    let Leader { client_id, token, metadata, .. } = seen?.ok_or("nobody leads")?;
    assert_eq!((client_id.as_str(), token), ("billing", term));
    assert_eq!(metadata["zone"], "a");
    assert_eq!(client.leader("scheduler").await?, None);
    Ok(())
}

/// The lock of the job counts as held by its task, without a declaration.
async fn scheduled_job(client: &Client) -> Outcome {
    let again = async |_: &Guard| client.acquire("nightly").wait(MINUTE).await;
    let ran = client.acquire("nightly").ttl(HOUR).run_if_free(MINUTE, again).await?;
    assert!(matches!(ran, Some((Err(Error::WouldDeadlock(_)), None))));
    Ok(())
}

async fn semaphore(client: &Client) -> Outcome {
    let first: Guard = client.acquire("pool").ttl(HOUR).permits(3).await?;
    assert_eq!(first.slot(), Some(0));
    let second: wire::WithSlot<wire::Grant<'static>> =
        client.acquire("pool").ttl(HOUR).permits(3).grant_with_slot().await?.value;
    assert_eq!((second.slot, second.permits), (Some(1), Some(3)));
    let third: wire::WithSlot<wire::Grant<'static>> =
        client.post("/v1/acquire-lock", &permit_request("pool", 3)).await?.value;
    assert_eq!((third.slot, third.token), (Some(2), second.token + 1));
    let wire::acquire::Grant {
        resource: _,
        token,
        lease_id: _,
        client_id: _,
        mode,
        ttl_ms: _,
        expires_in_ms: _,
        valid_for_ms: _,
        remaining_ms: _,
        granted_at: _,
        waited_ms: _,
        policies: _,
    } = third.inner;
    assert_eq!(mode, Mode::Shared);
    assert!(matches!(client.acquire("pool").permits(3).await, Err(Error::Held(_))));

    let pool: wire::WithPrincipals<wire::LockWithWait<'static>> =
        client.get("/v1/lock", &[("resource", "pool")]).await?.value;
    assert_eq!(pool.lock.holders.len(), 3);
    assert_eq!(pool.holder_principals, [WORKER; 3]);
    let wire::Semaphore { permits, used, slots, .. } = pool.semaphore.ok_or("no semaphore")?;
    assert_eq!((permits, used), (3, 3));
    assert!(slots.contains(&wire::Slot::new(2, token, 3)));

    let wire::page::Page { items, next_cursor: _, total: _ } = client
        .get::<wire::Page<'static, wire::WithPrincipals<wire::LockSummary<'static>>>>(
            "/v1/locks",
            &[("prefix", "pool")],
        )
        .await?
        .value;
    assert_eq!(items[0].holder_principals, [WORKER; 3]);
    let wire::lock::LockSummary {
        resource: _,
        state: _,
        holders: _,
        holders_total,
        queue_length: _,
        waiting_since: _,
    } = &items[0].inner;
    assert_eq!(*holders_total, 3);
    first.release().await?;
    Ok(())
}

async fn several_locks(client: &Client) -> Outcome {
    let outer = client.acquire("ledger").ttl(HOUR).await?;
    let request: AcquireAll = client
        .acquire_all(["account/7", "account/3"])
        .ttl(HOUR)
        .wait(MINUTE)
        .mode(Mode::Exclusive)
        .metadata("job", "7")
        .holding(&outer)
        .claim(HOUR)
        .max_hold(HOUR)
        .shed_early();
    let held: Guards = request.await?;
    held.check()?;
    let resources: Vec<&str> = held.iter().map(Guard::resource).collect();
    assert_eq!(resources, ["account/3", "account/7"]);
    assert!(held.token("account/3")? < held.guard("account/7")?.token());

    let overlapping = ["account/1", "account/7"];
    assert!(matches!(client.acquire_all(overlapping).await, Err(Error::Held(_))));
    held.release().await?;
    client.acquire_all(overlapping).ttl(HOUR).shared().guards().await?.release().await?;
    outer.release().await?;
    Ok(())
}

async fn waiter(client: &Client) -> Outcome {
    let held = client.acquire("line").ttl(HOUR).await?;
    let reports = client.with_client_id("reports");
    let request = reports.acquire("line").wait(Duration::from_millis(200));
    let over = request.request_id("in line").keep_place().grant().await;
    assert!(matches!(over, Err(Error::WaitTimeout(_))));

    let wire::lock::LockWithWait { lock, predicted_wait_ms: _, typical_hold_ms: _ } =
        client.get::<wire::LockWithWait<'static>>("/v1/lock", &[("resource", "line")]).await?.value;
    let wire::lock::Lock { resource: _, state: _, holders, queue, queue_length: _, last_token: _ } =
        lock;
    assert_eq!(token_of(&holders[0]), held.token());
    let wire::lock::Waiter {
        position: _,
        client_id,
        mode: _,
        priority: _,
        waiting_ms: _,
        attached: _,
        address: _,
        metadata: _,
    } = &queue[0];
    assert_eq!(client_id, "reports");

    let query = [("resource", "line"), ("client_id", "reports")];
    let wire::why::WhyWithWait { why, predicted_wait_ms: _ } =
        client.get::<wire::WhyWithWait<'static>>("/v1/lock/why", &query).await?.value;
    let wire::why::Why {
        resource: _,
        client_id: _,
        request_id: _,
        state: _,
        explanation: _,
        code: _,
        token: _,
        waiter,
        ahead,
        ahead_total: _,
        holders,
        holders_total: _,
        limits: _,
        cycle: _,
        policies: _,
    } = why;
    let _: (Option<wire::Waiter<'_>>, Vec<wire::Waiter<'_>>) = (waiter, ahead);
    assert_eq!(token_of(&holders[0]), held.token());
    Ok(())
}

fn token_of(holder: &wire::Holder<'_>) -> u64 {
    let wire::lock::Holder {
        client_id: _,
        token,
        mode: _,
        granted_at: _,
        expires_in_ms: _,
        draining: _,
        metadata: _,
        lease_metadata: _,
        address: _,
        renewed_at: _,
    } = holder;
    *token
}

async fn leases(client: &Client) -> Outcome {
    let open = wire::OpenLease { client_id: "billing".into(), ttl_ms: HOUR_MS, metadata: None };
    let id: wire::HexId = client.open_lease_raw(&open).await?.lease_id;
    let granted = client.acquire("leased").lease_id(id.to_string()).grant().await?;

    let found: wire::LeaseWithPrincipal<'static> =
        client.get(&format!("/v1/leases/{id}"), &[]).await?.value;
    assert_eq!(found.lease_id, id);
    let built = wire::principals::LeaseWithPrincipal::new(found.lease.clone(), Some(WORKER.into()));
    assert_eq!(built.principal, found.principal);
    let wire::lease::Lease {
        lease_id: _,
        client_id: _,
        ttl_ms: _,
        opened_at: _,
        single: _,
        earliest_end_in_ms: _,
        latest_end_in_ms: _,
        grants_total: _,
        waiting_total: _,
        grants,
        waiting_for: _,
        address: _,
        renewed_at: _,
        metadata: _,
    } = built.lease;
    let grants = grants.ok_or("it lists no grants")?;
    let wire::lease::LeaseGrant { resource: _, token, mode: _, granted_at: _ } = &grants[0];
    assert_eq!(*token, granted.token);
    Ok(())
}

/// Finds the permit that `semaphore` has released.
async fn history(client: &Client) -> Outcome {
    let found: wire::history::GrantMatches<'static> =
        client.get("/v1/grants/search", &[("search", "pool")]).await?.value;
    assert_ne!(found, wire::GrantMatches::default());
    let wire::GrantMatches { items, more, timed_out: _, .. } = found;
    assert!(!more);
    let permit: &wire::WithSlot<wire::GrantRecord<'static>> = &items[0];
    assert_eq!((permit.slot, permit.permits), (Some(0), Some(3)));
    let wire::history::GrantRecord {
        resource: _,
        token: _,
        client_id: _,
        principal,
        mode: _,
        state: _,
        asked_at: _,
        granted_at: _,
        ended_at: _,
        how,
        expires_in_ms: _,
        valid: _,
        policies: _,
        metadata: _,
        lease_metadata: _,
        address: _,
        renewed_at: _,
        ended_by: _,
    } = &permit.inner;
    assert_eq!(principal, WORKER);
    assert_eq!(*how, Some(wire::EndedHow::Released));
    Ok(())
}

async fn batch(client: &Client) -> Outcome {
    let raw = wire::batch::RawOperation {
        op: wire::batch::Verb::Acquire,
        resource: "batch".into(),
        client_id: Some("billing".into()),
        token: None,
        ttl_ms: Some(HOUR_MS),
        lease_id: None,
        mode: Some(Mode::Shared),
        request_id: None,
        claim_ms: None,
        holding: None,
        metadata: None,
    };
    match raw.op {
        wire::batch::Verb::Acquire => {}
        wire::batch::Verb::Renew | wire::batch::Verb::Release => unreachable!(),
    }
    match raw.clone().shaped()? {
        wire::Operation::Acquire(acquire) => assert_eq!(acquire, plain_acquire("batch")),
        wire::Operation::Renew(_) | wire::Operation::Release(_) => unreachable!(),
    }
    let request = wire::batch::Batch { operations: vec![raw] };
    let first: wire::BatchResults<'static> = client.post("/v1/batch", &request).await?.value;
    let grant: &wire::Grant<'_> = first.results[0].grant.as_ref().ok_or("no grant")?;
    let token = grant.token;

    let exclusive = wire::Acquire { mode: Mode::Exclusive, ..plain_acquire("batch") };
    let renew = wire::Renew { resource: "batch".into(), token, client_id: None, ttl_ms: None };
    let release = wire::Release { resource: "batch".into(), token, client_id: None };
    let operations = vec![wire::Operation::Acquire(exclusive), wire::Operation::Renew(renew)];
    let wire::batch::BatchResults { results } = client.batch(operations).await?.value;
    let wire::batch::BatchResult { status, grant: _, renewed: _, released: _, problem } =
        &results[0];
    let problem: &Option<Box<wire::Problem<'static>>> = problem;
    assert_eq!((*status, problem.as_ref().map(|problem| problem.code)), (409, Some(Code::Held)));
    assert!(results[1].renewed.is_some());

    let last = client.batch(vec![wire::batch::Operation::Release(release)]).await?.value;
    let released = Some(wire::Released { released: true, reason: None });
    assert_eq!(last.results, [wire::BatchResult { status: 200, released, ..Default::default() }]);
    Ok(())
}

async fn problem(client: &Client) -> Outcome {
    let held = client.acquire("taken").ttl(HOUR).await?;
    let error = client.try_acquire("taken").await.err().ok_or("it was granted twice")?;
    let borrowed: Option<&wire::Problem<'static>> = error.problem();
    assert_eq!(borrowed.map(|problem| problem.status), Some(409));
    let Error::Held(boxed) = error else {
        return Err("it is not refused as held".into());
    };
    let wire::problem::Problem {
        kind: _,
        title: _,
        status: _,
        code,
        detail: _,
        trace_id: _,
        field: _,
        allowed: _,
        min: _,
        max: _,
        expected: _,
        policy: _,
        version: _,
        reason_code: _,
        reason: _,
        domain: _,
        holders,
        holders_total,
        queue_length: _,
        waited_ms: _,
        position: _,
        cycle: _,
        how: _,
        ended_at: _,
        token: _,
        current: _,
        request_id: _,
        retry_after_ms: _,
    } = *boxed;
    assert_eq!((code, holders_total), (Code::Held, Some(1)));
    assert_eq!(token_of(&holders.ok_or("it names no holder")?[0]), held.token());

    let step = wire::problem::CycleStep { client_id: "billing".into(), resource: "taken".into() };
    let plain = wire::Problem::new(409, Code::WouldDeadlock, "a cycle");
    let own = Error::WouldDeadlock(Box::new(wire::Problem { cycle: Some(vec![step]), ..plain }));
    assert_eq!(own.to_string(), "a cycle");
    held.release().await?;
    Ok(())
}

async fn policies(client: &Client) -> Outcome {
    let cap = ("max_hold_ms".to_owned(), wire::SettingValue::Int(60_000));
    let rule = wire::binding::BindingRule {
        pattern: "jobs/**".into(),
        policy: "ttl-limits".into(),
        version: None,
        settings: wire::Settings::from([cap]),
        order: 0,
        role: wire::BindingRole::Validation,
        on_failure: wire::OnFailure::Closed,
        mode: Some(wire::BindingMode::Shadow),
        on_renew: true,
        except: None,
        count_by: None,
    };
    client.set_binding_rule("brief", &rule, None, None).await?;
    let binding: wire::WithCoverage<wire::Binding> =
        client.binding_with_coverage("brief").await?.value;
    assert_eq!(binding.name, "brief");
    let wire::binding::Binding { name, current, earlier, activity: _, matches: _, read_only: _ } =
        binding.inner;
    let version = current.version;
    assert_eq!(wire::Binding::new(name, current.clone(), earlier).activity, None);
    assert_eq!(wire::BindingRule::from(current.clone()).settings, rule.settings);
    let wire::binding::SetBinding {
        pattern: _,
        policy,
        version: _,
        settings,
        order: _,
        role: _,
        on_failure: _,
        mode: _,
        on_renew: _,
    } = wire::SetBinding::from(current);

    let request = wire::PolicyRequest {
        operation: wire::PolicyOperation::Renew,
        resource: "jobs/1".into(),
        ttl_ms: 10_000,
        ..Default::default()
    };
    let plain = wire::rehearsal::TestPolicy { request, load: Default::default(), settings };
    let mut facts = wire::facts::PolicyFacts::default();
    facts.holding = vec!["ledger".into()];
    facts.previous = Some(wire::facts::PreviousGrant::new(wire::EndedHow::Expired, 1));
    facts.waited_ms = 0;
    facts.held_ms = HOUR_MS;
    facts.permits = Some(2);
    let mut test = wire::rehearsal::TestPolicyWithFacts::from(plain);
    test.facts = Some(facts);
    let path = format!("/v1/policies/{policy}/versions/{version}/test");
    let tested: wire::PolicyTested = client.post(&path, &test).await?.value;
    assert_eq!(tested.outcome.map(|outcome| outcome.verdict), Some(wire::Verdict::Deny));

    let backtest = wire::Backtest { binding: Some("brief".into()), pattern: None, settings: None };
    let backtested: wire::WithCoverage<wire::Backtested> =
        client.backtest_with_coverage(&policy, version, &backtest).await?.value;
    assert!(backtested.coverage.is_some());
    let wire::rehearsal::Backtested {
        recorded: _,
        evaluated: _,
        changed,
        redacted: _,
        counted_otherwise: _,
        before: _,
        after: _,
        changes: _,
        refused: _,
    } = backtested.inner;
    assert_eq!(changed, 0);
    Ok(())
}

async fn operate(client: &Client) -> Outcome {
    let report: wire::cluster::ClusterReport<'static> = client.get("/v1/cluster", &[]).await?.value;
    let wire::ClusterReport { status, network: _, access, .. } = report;
    assert_eq!(access.ok_or("no access")?.members[0].auth, wire::AuthMode::Required);
    let network = wire::cluster::MemberNetwork::new(1, Some(2_000), Vec::new());
    let built = wire::ClusterReport::new(status, vec![network]);
    assert_eq!(built.round_trip_ms(1), Some(2.0));
    let wire::cluster::ClusterStatus { cluster_id: _, leader, term: _, this_node: _, nodes } =
        built.status;
    assert_eq!(leader, Some(nodes[0].id));
    let wire::cluster::NodeStatus { node, unfit: _ } = &nodes[0];
    let wire::cluster::ClusterNode {
        id,
        peer_addr: _,
        http_addr: _,
        role: _,
        voter: _,
        log_index: _,
        committed_index: _,
        applied_index: _,
        snapshot_index: _,
        revision: _,
        version: _,
        commit: _,
        commands_version: _,
        raft_profile: _,
        uptime_ms: _,
        disk_free_bytes: _,
        storage_full: _,
        clock_ahead_ms: _,
        waits_for: _,
        unreachable: _,
    } = node;
    let wire::cluster::Cluster { cluster_id: _, leader: _, term: _, this_node, nodes: _ } =
        client.get::<wire::Cluster<'static>>("/v1/cluster", &[]).await?.value;
    assert_eq!(this_node, *id);

    let settings = wire::domain::SetDomainSettings {
        queue_max: Some(5),
        share: None,
        strict_latency: false,
        long_waits: false,
    };
    let wire::domain::DomainSettings { domain, share: _, strict_latency: _, long_waits: _ } =
        client.set_domain_settings("reports", &settings, None, None).await?.value;
    let wire::domain::Domain { domain: _, queue_max, version: _ } = domain;
    assert_eq!(queue_max, Some(5));

    let mut longer = wire::SetRetention::default();
    longer.history_max = Some(2_000_000);
    let retention: wire::Retention = client.post("/v1/retention", &longer).await?.value;
    assert_eq!(retention.history_max, 2_000_000);
    let stale: wire::StaleHolders = client.get("/v1/stale-holders", &[]).await?.value;
    assert!(stale.missing_nodes.is_empty());
    let health: wire::HealthReport = client.get("/v1/health", &[]).await?.value;
    assert!(health.missing_nodes.is_empty());

    // The node has a fixed id.
    let moved: Result<leasehold_client::Answer<wire::MoveConfirmed>, Error> =
        client.confirm_move().await;
    assert!(moved.is_err());
    let reopened: wire::ClusterAccess = client.reopen_cluster("a test").await?.value;
    assert!(!reopened.closed);
    Ok(())
}

async fn shutdown(client: &Client) -> Outcome {
    let held = client.acquire_all(["last/1", "last/2"]).ttl(HOUR).await?;
    let work = async {
        assert_eq!(held.lost().await, Lost::Closed);
        drop(held);
    };
    let (all_freed, ()) = tokio::join!(client.close(MINUTE), work);
    assert!(all_freed);
    assert!(client.acquire("last/1").await.is_err());
    Ok(())
}
