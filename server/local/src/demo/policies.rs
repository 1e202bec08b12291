//! Sets up the policies of the demo's fictional company, and plays the scene in which one of them
//! denies a request. A *binding* applies a policy to the locks that match a pattern.

use super::Failure;
use super::narrator::Narrator;
use super::workers::{STORY_ACCOUNT, lock};
use leasehold_client::Client;
use leasehold_client::api::Error;
use leasehold_wire::api::{BindingMode, SetBinding, SettingValue};

/// The name of the binding that requires every payment to name a work ticket, such as `PAY-42`, in
/// its metadata `ticket`.
const TICKETS: &str = "payment-tickets";
/// The name under which the example policy is uploaded.
const UPLOADED: &str = "ticket-and-ttl";

/// Creates four bindings: one of a built-in policy, two with a rule in the expression language CEL,
/// and one of an uploaded policy.
pub(super) async fn bind(operator: &Client, narrator: &Narrator) -> Result<(), Failure> {
    narrator.heading("The company sets up its policies");
    let set = async |name, mut binding: SetBinding, mode, reason| {
        binding.mode = Some(mode);
        operator.set_binding(name, &binding, None, Some(reason)).await?;
        narrator.event(&format!("{name} covers {} in the mode {mode}: {reason}.", binding.pattern));
        Ok::<(), Failure>(())
    };

    // By default, this built-in policy requires a `ticket`.
    let tickets = SetBinding::new("payments/**", "required-metadata");
    set(TICKETS, tickets, BindingMode::Enforce, "Every payment needs a ticket").await?;

    let message = "Only the release bot deploys";
    let deployer = rule("deploys/**", r#"client_id == "release-bot""#, message);
    set("deployer", deployer, BindingMode::Enforce, message).await?;

    let message = "A payment above 1,000 needs an approver";
    let is_approved = r#"int(metadata.?amount.orValue("0")) <= 1000 || has(metadata.approver)"#;
    // In shadow mode, a binding records its verdicts but refuses nothing.
    set("large-payments", rule("payments/**", is_approved, message), BindingMode::Shadow, message)
        .await?;

    let wasm = leasehold_builtin_policies::EXAMPLE.to_vec();
    narrator
        .event(&format!("{UPLOADED} is uploaded: {} KiB of Wasm, from Rust.", wasm.len() / 1024));
    operator.upload_policy(UPLOADED, wasm, Some("The example policy in Rust")).await?;
    let mut imports = SetBinding::new("imports/**", UPLOADED);
    imports.settings.insert("max_ttl_ms".to_owned(), SettingValue::Int(10_000));
    set("import-limits", imports, BindingMode::Enforce, "An import gets a TTL of at most 10 s")
        .await
}

/// A binding that denies a request with `message` unless the CEL expression `condition` is true.
fn rule(pattern: &str, condition: &str, message: &str) -> SetBinding {
    let mut binding = SetBinding::new(pattern, "cel");
    for (key, text) in [("rules", condition), ("messages", message)] {
        binding.settings.insert(key.to_owned(), SettingValue::Texts(vec![text.to_owned()]));
    }
    binding
}

pub(super) async fn play_denial(client: &Client, narrator: &Narrator) -> Result<(), Failure> {
    narrator.heading("A policy denies a request");
    narrator.event(&format!("old-script asks for {STORY_ACCOUNT} without a ticket."));
    let script = client.with_client_id("old-script");
    let problem = match script.acquire(STORY_ACCOUNT).await {
        Err(Error::Denied(problem)) => problem,
        Err(error) => return Err(error.into()),
        Ok(_) => return Err("the policy allowed a request without a ticket".into()),
    };
    narrator.event(&format!("The service answers: {}", problem.detail));

    // Let the client succeed too. The scene is repeated, and `leasehold attention` would report a
    // client that is always denied as a problem.
    let guard = lock(&script, STORY_ACCOUNT).await?;
    narrator.event(&format!("With a ticket, old-script gets token {}.", guard.token()));
    guard.release().await?;
    narrator.link(&format!("binding?name={TICKETS}"));
    Ok(())
}
