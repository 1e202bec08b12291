//! A program written against the Rust client of release 0.3.0. Never edit it: if it does not
//! compile or run, the client has broken its users.
//!
//! It uses what that release added. `client-0.2.0.rs` uses the rest.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_client::wire::{self, BindingMode, Code, CountBy, Role, SettingValue};
use leasehold_client::{Client, Error, Guard, Lost, State};

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

const HOUR: Duration = Duration::from_secs(3_600);
const MINUTE: Duration = Duration::from_secs(60);

/// Runs against a new single node that requires credentials.
pub(crate) async fn main(url: String, admin_secret: PathBuf) -> Outcome {
    let builder = Client::builder().server(url.as_str()).client_id("billing").budget(MINUTE);
    let missing = admin_secret.with_extension("missing");
    let without_authority = builder.clone().ca_file(&missing).build();
    assert!(matches!(without_authority, Err(Error::Invalid(_))));
    let without_key = builder.clone().certificate(&missing, &missing).build();
    assert!(matches!(without_key, Err(Error::Invalid(_))));

    let admin = builder.credential_file(admin_secret).build()?;
    scheduled_job(&admin).await?;
    // Spawned, so the futures of these calls must be `Send`.
    tokio::spawn(async move {
        guards(&admin).await?;
        credentials(&admin, &url).await?;
        policies(&admin).await?;
        operate(&admin).await
    })
    .await?
}

async fn scheduled_job(client: &Client) -> Outcome {
    let first = client.acquire("nightly").ttl(HOUR);
    let ran = first.run_if_free(HOUR / 2, async |guard: &Guard| guard.token()).await?;
    assert_eq!(ran, Some((1, None)));

    let second = client.with_client_id("reports").try_acquire("nightly");
    let ran = second.run_if_free(MINUTE, async |guard: &Guard| guard.token()).await?;
    assert_eq!(ran, None);
    Ok(())
}

async fn guards(client: &Client) -> Outcome {
    let guard: Guard = client.acquire("invoice/1").ttl(HOUR).wait(MINUTE).shed_early().await?;
    assert_eq!(guard.state(), State::Held);
    let query = [("resource", "invoice/1")];
    let wire::LockWithWait { lock, predicted_wait_ms: _, typical_hold_ms: _ } =
        client.get::<wire::LockWithWait<'static>>("/v1/lock", &query).await?.value;
    assert!(matches!(lock.state, wire::LockState::Held));
    guard.release().await?;

    let brief = client.acquire("invoice/2").ttl(HOUR).max_hold(Duration::from_millis(100)).await?;
    assert_eq!(brief.lost().await, Lost::MaxHold);
    let _outage: tokio::sync::watch::Receiver<bool> = client.outage();
    Ok(())
}

async fn credentials(admin: &Client, url: &str) -> Outcome {
    let request = wire::CreateCredential {
        role: Role::Client,
        scopes: vec!["payments/".into()],
        read_scopes: vec!["invoice/".into()],
        principal: Some("payment-worker".into()),
        expires_in_ms: Some(3_600_000),
        jwt_subject: None,
        certificate_name: None,
        sha256: None,
        reason: Some("a new service".into()),
    };
    let wire::CredentialCreated { credential, secret } =
        admin.create_credential(&request).await?.value;
    assert_eq!(credential.kind, wire::CredentialKind::Secret);
    let secret: String = secret.ok_or("the service has made no secret")?;

    let worker = Client::builder().server(url).credential(secret.as_str()).build()?;
    let caller = worker.get::<wire::Caller>("/v1/whoami", &[]).await?.value;
    assert_eq!((caller.role, caller.auth), (Role::Client, wire::AuthMode::Required));
    assert_eq!(caller.scopes, request.scopes);
    worker.acquire("payments/1").ttl(HOUR).await?.release().await?;
    worker.lock("invoice/1").await?;
    assert_eq!(denial(&worker, "invoice/1").await, Some(Code::Forbidden));

    let wire::CredentialRevoked { id, missing_nodes } =
        admin.revoke_credential(&credential.id, Some("it has leaked")).await?.value;
    assert_eq!(id, credential.id);
    assert!(missing_nodes.is_empty());
    assert_eq!(denial(&worker, "payments/1").await, Some(Code::Unauthenticated));
    let wire::Access { denials, stragglers: _, missing_nodes: _ } =
        admin.get::<wire::Access>("/v1/access", &[]).await?.value;
    assert!(!denials.is_empty());
    Ok(())
}

async fn denial(client: &Client, resource: &str) -> Option<Code> {
    match client.try_acquire(resource).await {
        Err(Error::Denied(problem)) => Some(problem.code),
        _ => None,
    }
}

async fn policies(client: &Client) -> Outcome {
    let ready: Vec<wire::Policy> = client.ready_policies().all().await?;
    assert!(ready.iter().any(|policy| policy.name == "client-quota"));

    let rule = wire::BindingRule {
        pattern: "jobs/**".into(),
        policy: "client-quota".into(),
        version: None,
        settings: wire::Settings::from([("max_held".to_owned(), SettingValue::Int(1))]),
        order: 0,
        role: wire::BindingRole::Admission,
        on_failure: wire::OnFailure::Closed,
        mode: Some(BindingMode::Enforce),
        on_renew: false,
        except: Some(vec!["jobs/test/**".into()]),
        count_by: Some(CountBy::Pattern),
    };
    let wire::Binding { name, current, earlier: _, activity: _, matches: _, read_only: _ } =
        client.set_binding_rule("quota", &rule, None, Some("one at a time")).await?.value;
    let grant = client.acquire("jobs/1").ttl(HOUR).grant().await?.value;
    assert_eq!(grant.policies[0].name, "client-quota");
    assert_eq!(denial(client, "jobs/2").await, Some(Code::PolicyDenied));
    client.acquire("jobs/test/1").ttl(HOUR).grant().await?;

    let wasm: Vec<u8> = client.download_policy(&current.policy, current.version).await?;
    let uploaded = client.upload_policy(&current.policy, wasm, None).await?;
    assert!(!uploaded.created);

    let paused = wire::BindingRule { mode: Some(BindingMode::Off), ..rule };
    let paused = client.set_binding_rule(&name, &paused, Some(current.revision), None).await?;
    let resumed = client.roll_back_binding(&name, None, paused.current.revision, None).await?;
    assert_eq!(resumed.current.mode, BindingMode::Enforce);
    client.delete_binding(&name, resumed.current.revision, None).await?;
    client.delete_policy(&current.policy, current.version, None).await?;
    Ok(())
}

async fn operate(client: &Client) -> Outcome {
    let settings = wire::SetDomainSettings {
        queue_max: Some(5),
        share: Some(3),
        strict_latency: false,
        long_waits: true,
    };
    let wire::DomainSettings { domain, share, strict_latency: _, long_waits } =
        client.set_domain_settings("reports", &settings, None, None).await?.value;
    assert_eq!((domain.queue_max, share, long_waits), (Some(5), Some(3), true));

    let order = wire::LiftHold { reason: "all holders have stopped".into() };
    let wire::HoldLifted { lifted } = client.lift_hold(&order).await?.value;
    assert!(!lifted);

    let wire::ClusterStatus { cluster_id: _, leader, term: _, this_node: _, nodes } =
        client.get::<wire::ClusterStatus<'static>>("/v1/cluster", &[]).await?.value;
    let wire::NodeStatus { node, unfit } = &nodes[0];
    assert_eq!(leader, Some(node.id));
    assert_eq!(nodes[0].is_fit(), unfit.is_none());
    client.get::<wire::Gate>("/v1/gate", &[]).await?;
    Ok(())
}
