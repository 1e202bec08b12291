//! A program written against the Rust client of release 0.6.0. Never edit it: if it does not
//! compile or run, the client has broken its users.
//!
//! It uses what that release added: withdrawals, a rule's verdicts on present holders and waiters,
//! the journal's actions, the tokens of a lease, and a fake with tokens from the clock.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use leasehold_client::api::{self, Code, Error, JournalKind};
use leasehold_client::testing::Fake;
use leasehold_client::{Acquire, Client};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;
const MINUTE: Duration = Duration::from_secs(60);
const MINUTE_MS: u64 = 60_000;
/// The client id of the requests that wait.
const REPORTS: &str = "reports";
/// The principal of the credential that takes the locks.
const WORKER: &str = "worker";
/// The principal of the credential that acts on the locks of others.
const ON_CALL: &str = "on-call";

/// Runs against a new single node that requires credentials, and keeps the place of a waiter that
/// is away.
pub(crate) async fn main(url: String, admin_secret: PathBuf) -> Outcome {
    let builder = Client::builder().server(url.as_str()).client_id("billing").budget(MINUTE);
    let admin = builder.clone().credential_file(admin_secret).build()?;
    let secret = credential(&admin, api::Role::Client, WORKER).await?;
    let worker = builder.clone().credential(secret.as_str()).build()?;
    let secret = credential(&admin, api::Role::Operator, ON_CALL).await?;
    let operator = builder.clone().credential(secret.as_str()).build()?;
    let stranger = builder.credential("unknown").build()?;

    // Spawned, so the futures of these calls must be `Send`.
    tokio::spawn(async move {
        withdrawal(&worker).await?;
        tokens_of_a_lease(&worker).await?;
        present(&worker, &admin).await?;
        actions(&worker, &operator).await?;
        failed_access(&stranger, &operator).await?;
        clock_tokens().await
    })
    .await?
}

async fn credential(admin: &Client, role: api::Role, principal: &str) -> Outcome<String> {
    let mut request = api::CreateCredential::new(role);
    request.principal = Some(principal.to_owned());
    let created = admin.api().create_credential(&request).await?.value;
    Ok(created.secret.ok_or("the service has made no secret")?)
}

/// Leaves a waiter in the queue of a lock that is held, and returns its request.
async fn join_queue(client: &Client, resource: &str, request_id: &str) -> Outcome<Acquire> {
    let request = client.with_client_id(REPORTS).acquire(resource).ttl(HOUR);
    let request = request.wait(Duration::from_millis(200)).request_id(request_id).keep_place();
    let over = request.clone().api().grant().await;
    assert!(matches!(over, Err(Error::WaitTimeout(_))), "{over:?}");
    Ok(request)
}

async fn withdrawal(client: &Client) -> Outcome {
    let calls = client.api();
    client.acquire("taken").ttl(HOUR).api().grant().await?;
    let first: Acquire = join_queue(client, "taken", "first").await?;
    let _second: Acquire = join_queue(client, "taken", "second").await?;
    let lock: api::Lock<'static> = calls.lock("taken").await?.value;
    let called: Vec<bool> = lock.queue.iter().map(|waiter| waiter.called).collect();
    assert_eq!(called, [false, false]);

    first.clone().withdraw("first").await?;
    assert_eq!(calls.lock("taken").await?.queue.len(), 1);
    let late_copy: Error = first.api().grant().await.err().ok_or("a late copy was granted")?;
    let code: Code = late_copy.code().ok_or("the service has not answered")?;
    assert_eq!(code, Code::GrantEnded);
    let meaning: &'static str = code.meaning();
    assert!(meaning.contains("grant"), "{meaning}");

    let request: api::withdraw::Withdraw<'_> = api::Withdraw::new("taken", REPORTS, "second");
    assert_eq!((&*request.resource, &*request.client_id), ("taken", REPORTS));
    let withdrawn: api::Withdrawn = calls.post("/v1/withdraw", &request).await?.value;
    assert_eq!(withdrawn.request_id, request.request_id);
    assert_eq!(withdrawn.was, "waiting");
    assert_eq!(withdrawn, api::Withdrawn::new("second", "waiting"));
    assert!(calls.lock("taken").await?.queue.is_empty());
    Ok(())
}

/// The node was elected less than two TTLs ago, so a keep-alive lists the tokens.
async fn tokens_of_a_lease(client: &Client) -> Outcome {
    let open = api::OpenLease { client_id: "billing".into(), ttl_ms: HOUR_MS, metadata: None };
    let id: api::HexId = client.open_lease_raw(&open).await?.lease_id;
    let token = client.acquire("on-lease").lease_id(id.to_string()).api().grant().await?.token;

    let path = format!("/v1/leases/{id}/keep-alive");
    let request = api::KeepAlive { client_id: Some("billing".into()) };
    let kept: api::KeptAlive<'static> = client.api().post(&path, &request).await?.value;
    assert_eq!(kept.tokens, Some(vec![token]));

    let blank = api::KeptAlive::new(id);
    assert_eq!((blank.lease_id, blank.tokens), (kept.lease_id, None));
    Ok(())
}

/// A rule that caps the TTL at a minute affects a holder and a waiter that have asked for an hour.
async fn present(client: &Client, admin: &Client) -> Outcome {
    let token = client.acquire("jobs/1").ttl(HOUR).api().grant().await?.token;
    let _waiting: Acquire = join_queue(client, "jobs/1", "in line").await?;

    let calls = admin.api();
    let mut rule = api::SetBinding::new("jobs/**", "ttl-limits");
    rule.on_turn = Some(false);
    let shadow: api::Binding = calls.set_binding("short", &rule, None, None).await?.value;
    assert_eq!(shadow.present, None);
    let stored: api::BindingRevision = shadow.current;
    assert!(!stored.on_turn);
    let author = stored.changed_by.clone();
    let built = api::BindingRevision::new(stored.revision, rule.clone(), stored.changed_at, author);
    assert_eq!(built, stored);

    let backtest = api::Backtest { binding: Some("short".into()), pattern: None, settings: None };
    let tested = calls.backtest("ttl-limits", stored.version, &backtest).await?.value;
    let present: api::Present = tested.present.ok_or("the back-test has no verdicts")?;
    assert_both_are_capped(&present, token)?;

    rule.mode = Some(api::BindingMode::Enforce);
    let enforced = calls.set_binding("short", &rule, Some(stored.revision), None).await?.value;
    assert_both_are_capped(&enforced.present.ok_or("the change has no verdicts")?, token)
}

fn assert_both_are_capped(present: &api::Present, token: u64) -> Outcome {
    assert!(present.gaps.is_empty(), "{:?}", present.gaps);
    assert_eq!((present.holders, present.holders_affected), (1, 1));
    assert_eq!((present.waiters, present.waiters_affected), (1, 1));

    let holder: &api::Affected = &present.affected[0];
    assert_eq!((&*holder.resource, &*holder.client_id), ("jobs/1", "billing"));
    assert_eq!((&*holder.principal, holder.token, holder.ttl_ms), (WORKER, Some(token), HOUR_MS));
    assert_eq!(holder.failure, None);
    let outcome: &api::PolicyOutcome = holder.outcome.as_ref().ok_or("the policy has failed")?;
    assert_eq!((outcome.verdict, outcome.ttl_ms), (api::Verdict::Adjust, Some(MINUTE_MS)));

    let waiter: &api::Affected = &present.affected[1];
    let request = api::RefusedRequest {
        at: api::Time(0),
        count: 1,
        resource: "jobs/1".into(),
        client_id: REPORTS.into(),
        principal: WORKER.into(),
        outcome: waiter.outcome.clone(),
        failure: None,
    };
    assert_eq!(*waiter, api::Affected::new(request, HOUR_MS));
    Ok(())
}

async fn actions(client: &Client, operator: &Client) -> Outcome {
    let token = client.acquire("stuck").ttl(HOUR).api().grant().await?.token;
    let force = api::ForceRelease {
        resource: "stuck".into(),
        token,
        reason: "its host is gone".into(),
        when: api::ForceWhen::Now,
    };
    operator.force_release(&force).await?;
    operator.force_release(&force).await.err().ok_or("the grant has ended twice")?;

    let journal: api::Journal = journal_of(operator, JournalKind::Action).await?;
    let mut results: Vec<Option<&str>> = Vec::new();
    for action in journal.actions.iter().filter(|action| action.token == Some(token)) {
        assert_eq!(action.kind, JournalKind::Action);
        assert_eq!(action.principal.as_deref(), Some(ON_CALL));
        assert_eq!(action.target.as_deref(), Some("stuck"));
        results.push(action.result.as_deref());
    }
    results.sort();
    assert_eq!(results, [None, Some("not_live")]);

    // The node is still the only member.
    assert!(journal_of(operator, JournalKind::Member).await?.actions.is_empty());
    Ok(())
}

async fn failed_access(stranger: &Client, operator: &Client) -> Outcome {
    let refused = stranger.acquire("guarded").api().grant().await;
    assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");

    let journal: api::Journal = journal_of(operator, JournalKind::Access).await?;
    assert!(journal.entries.is_empty());
    assert_eq!(journal.actions[0].kind, JournalKind::Access);
    assert_eq!(journal.actions[0].reason.as_deref(), Some("unauthenticated"));

    let query = [("kind", "action,access")];
    let both: api::Journal = operator.api().get("/v1/journal", &query).await?.value;
    let actions_count = both.actions.len();
    let merged: api::Journal = both.merged();
    assert_eq!((merged.entries.len(), merged.actions.len()), (actions_count, 0));
    let kinds: Vec<JournalKind> = merged.counts.iter().map(|row| row.kind).collect();
    assert_eq!(kinds, [JournalKind::Access, JournalKind::Action]);
    let ranks: [u8; 2] = [kinds[0].rank(), kinds[1].rank()];
    assert!(ranks[0] < ranks[1]);
    Ok(())
}

async fn journal_of(client: &Client, kind: JournalKind) -> Outcome<api::Journal> {
    Ok(client.api().get("/v1/journal", &[("kind", kind.as_str())]).await?.value)
}

async fn clock_tokens() -> Outcome {
    let first = first_token_of(Fake::new().clock_tokens()).await?;
    let second = first_token_of(Fake::new().clock_tokens()).await?;
    assert!(Duration::from_micros(first).abs_diff(UNIX_EPOCH.elapsed()?) < HOUR);
    assert!(second > first);
    assert_eq!(first_token_of(Fake::new()).await?, 1);
    Ok(())
}

async fn first_token_of(fake: Fake) -> Outcome<u64> {
    Ok(fake.client().acquire("invoice").api().grant().await?.token)
}
