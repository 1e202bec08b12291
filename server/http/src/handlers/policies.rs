//! `/v1/policies`: uploads, lists, downloads, tests and deletes versions of policies. It also has
//! the helpers that the handlers of bindings and credentials share.
//!
//! A *policy* is a WebAssembly program that the leader runs on requests, and a *binding* applies a
//! policy to the resources that match a pattern. Both are stored in the *catalog*, a replicated
//! store whose changes run one at a time. A caller with a *scope* (a credential that is limited to
//! some resources) sees all policies, but only the bindings within its scope.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::{bad_cursor, digits, wrong_value};
use actix_web::http::header::HeaderValue;
use futures_util::stream;
use leasehold_access::{Caller, Denied};
use leasehold_convert::{ApiError, from_wire};
use leasehold_core::Scope;
use leasehold_node::Operator;
use leasehold_node::Topic;
use leasehold_policy_host::sandbox::{Policy, Rejection, Step};
use leasehold_policy_host::{Catalog, Change, Rank, add_states};
use leasehold_wire::api::parse::without_bom;
use leasehold_wire::api::policy::HOLDERS_MAX;
use leasehold_wire::api::policy_version::{NAME_ALLOWED, is_name};
use leasehold_wire::api::{self, Code, Invalid, Problem, Role};
use serde_json::json;
use std::sync::Arc;

/// `GET /v1/policies`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let catalog = app.policy_store.read().await?;
    let mut page = page(request, catalog.value.policies(), |policy| &policy.name)?;
    page.items.iter_mut().for_each(|policy| hide_foreign(policy, &catalog.value, &request.caller));
    Ok(Answer::json(&page).at(catalog.revision).no_store())
}

/// `GET /v1/ready-policies`: the built-in policies that are not stored in the catalog yet.
pub(crate) async fn list_builtin(app: &App, request: &Request<'_>) -> Answered {
    let catalog = app.policy_store.read().await?;
    let mut page =
        page(request, catalog.value.builtin_policies().into_iter(), |policy| &policy.name)?;
    page.items.iter_mut().for_each(|policy| hide_foreign(policy, &catalog.value, &request.caller));
    Ok(Answer::json(&page).at(catalog.revision).no_store())
}

/// `GET /v1/policies/{name}/versions/{version}`
pub(crate) async fn download(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let ((name, version), catalog) = (name_and_version(request)?, app.policy_store.read().await?);
    let file = stream::iter([Ok(catalog.value.file(&name, version)?.into())]);
    let media_type = HeaderValue::from_static("application/octet-stream");
    Ok(Answer::stream(file, media_type).at(catalog.revision).no_store())
}

/// `GET /v1/policies/{name}`
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let name = from_wire::catalog_name("name", request.segment(0))?;
    let catalog = app.policy_store.read().await?;
    let mut policy = catalog.value.policy(&name)?;
    hide_foreign(&mut policy, &catalog.value, &request.caller);
    // `ready` marks a built-in policy that is not stored yet. For a stored policy, ask the members
    // for the state of each version.
    if !policy.ready {
        add_states(&mut policy, &app.node.reports(Topic::Policies, Vec::new()).await);
    }
    Ok(Answer::json(&policy).at(catalog.revision).no_store())
}

/// Removes what a caller with a scope may not see: the bindings outside its scope, and the names of
/// other uploaders.
fn hide_foreign(policy: &mut api::Policy, catalog: &Catalog, caller: &Caller) {
    let is_shown = |name: &String| {
        catalog.binding(name).is_ok_and(|it| is_within(&caller.read_scope, &it.current.pattern))
    };
    for version in &mut policy.versions {
        version.bindings.retain(is_shown);
        // The first team that binds a built-in policy is recorded as its uploader, so this name can
        // be that of another team.
        let is_other =
            !version.uploaded_by.is_empty() && version.uploaded_by != caller.principal.as_str();
        if is_other && !caller.read_scope.is_whole() {
            version.uploaded_by = "(hidden)".to_owned();
        }
    }
}

/// Whether a scope covers every resource that a pattern can match.
pub(super) fn is_within(scope: &Scope, pattern: &str) -> bool {
    pattern
        .split_once('*')
        .map_or_else(|| scope.covers(pattern), |(start, _)| scope.covers_prefix(start))
}

/// `POST /v1/policies/{name}/versions`
pub(crate) async fn upload(app: &App, request: &Request<'_>) -> Answered {
    store(app, request, Some(from_wire::catalog_name("name", request.segment(0))?)).await
}

/// `POST /v1/policies`
pub(crate) async fn upload_as_declared(app: &App, request: &Request<'_>) -> Answered {
    store(app, request, None).await
}

/// Compiles the uploaded policy, and stores it as a new version. Without a `given` name, it uses
/// the name that the policy declares.
async fn store(app: &App, request: &Request<'_>, given: Option<String>) -> Answered {
    const ACTION: &str = "upload_policy";
    let operator = operator(request)?;
    let file = request.body.clone();
    let policy = app.policy_store.compile(file.clone()).await?.map_err(|why| rejected(&why, &file));
    let named = policy.and_then(|policy| match &given {
        Some(name) => Ok((name.clone(), policy)),
        None => Ok((declared_name(&policy)?, policy)),
    });
    let entitled = entitlement(app, request);
    let target = given.as_deref().unwrap_or("-");
    // A refused upload gets an audit record too.
    let (name, policy) = app.policy_store.audited(operator.clone(), ACTION, target, named).await?;
    let settings = |uploaded: &api::PolicyUploaded| {
        let api::PolicyUploaded { name, version, sha256, bytes, .. } = uploaded;
        json!({ "name": name, "version": version, "sha256": sha256, "bytes": bytes })
    };
    let done = app
        .policy_store
        .upload(operator, (ACTION, name.clone()), settings, move |catalog, author| {
            entitled()?;
            let Change { value, prepare, commit } =
                catalog.upload(&name, &file, policy.about(), author)?;
            let api::PolicyVersion { version, sha256, bytes, tier, about, .. } = value;
            let created = catalog.policy_version(&name, Some(version)).is_err();
            let mut target = format!("{name}@{version}");
            if created {
                for pruned in catalog.pruned_for(&name, tier) {
                    target += &format!(", which prunes {name}@{pruned}");
                }
            }
            let checks = Step::ALL.map(|step| passed(step, &policy, bytes)).into();
            let value =
                api::PolicyUploaded { name, version, created, sha256, bytes, tier, about, checks };
            Ok((Change { value, prepare, commit }, target))
        })
        .await?;
    Ok(Answer::json(&done.value).at(done.revision).no_store())
}

fn declared_name(policy: &Policy) -> Result<String, ApiError> {
    let name = &policy.about().name;
    if is_name(name) {
        return Ok(name.clone());
    }
    let detail = format!(
        "the policy calls itself `{name}`, but a name must have {NAME_ALLOWED}: give it a name"
    );
    Err(Problem::new(422, Code::InvalidPolicy, detail).with_field("name").into())
}

/// Describes one check that the uploaded policy has passed, for the response.
fn passed(step: Step, policy: &Policy, bytes: u64) -> api::PolicyCheck {
    let detail = match step {
        Step::Size => format!("{bytes} bytes of at most {}", policy.tier().limits().upload_bytes),
        Step::Parse => "valid WebAssembly with allowed features only".into(),
        Step::Structure => "functions, memories and tables are within the limits".into(),
        Step::Component => "is a valid component".into(),
        Step::Compile => format!("{} bytes of native code", policy.artifact_bytes()),
        Step::Link => "imports nothing, exports the policy world".into(),
        Step::Describe => format!("{} {}", policy.about().name, policy.about().version),
    };
    api::PolicyCheck { step: step.name().into(), detail }
}

fn rejected(why: &Rejection, file: &[u8]) -> ApiError {
    if why.transient {
        let detail = format!("the node cannot check a policy now; try again ({why})");
        let problem =
            Problem::new(503, Code::PolicyUnavailable, detail).with_reason(why.step.name());
        return problem.with_retry_after_ms(1_000).into();
    }
    let mut detail = format!("the policy fails at step {why}");
    // Every Wasm file begins with these bytes. The usual cause of their absence is `curl -d @FILE`,
    // which drops zero bytes and line ends.
    if !file.starts_with(b"\0asm") {
        detail.push_str(" (with curl, send the file with --data-binary @FILE)");
    }
    let mut problem = Problem::new(422, Code::InvalidPolicy, detail).with_reason(why.step.name());
    problem.max = why.problems.iter().find_map(|problem| problem.limit);
    for found in &why.problems {
        let message = found.message.clone();
        problem.problems.push(api::PolicyProblem { message, ..api::PolicyProblem::default() });
    }
    problem.into()
}

/// `DELETE /v1/policies/{name}/versions/{version}`
pub(crate) async fn delete(app: &App, request: &Request<'_>) -> Answered {
    let ((name, version), operator) = (name_and_version(request)?, operator(request)?);
    let shape = api::PolicyDeleted { name: name.clone(), version, deleted: true };
    let entitled = entitlement(app, request);
    let done = app
        .policy_store
        .change(operator, ("delete_policy", format!("{name}@{version}")), move |catalog, _| {
            entitled()?;
            Ok((catalog.delete_version(&name, version)?, format!("{name}@{version}")))
        })
        .await?;
    Ok(Answer::json(&shape).at(done.revision).no_store())
}

/// `POST /v1/policies/{name}/versions/{version}/test`
pub(crate) async fn test(app: &App, request: &Request<'_>) -> Answered {
    let (name, version) = name_and_version(request)?;
    let mut asked: api::TestPolicy = api::parse(&request.body)?;
    let given: serde_json::Value =
        serde_json::from_slice(without_bom(&request.body)).unwrap_or_default();
    // The second parse shows which fields the caller has left out, so that only those are filled
    // in.
    asked.request.complete(|field| !given["request"][field].is_null(), app.node.wall_clock_ms());
    from_wire::resource(&asked.request.resource)
        .map_err(|invalid| Invalid { field: Some("request.resource".into()), ..invalid })?;
    at_most("load.resource_holders", asked.load.resource_holders.len(), HOLDERS_MAX, "holders")?;
    let holding = asked.facts.as_ref().map_or(0, |facts| facts.holding.len());
    at_most("facts.holding", holding, api::Acquire::HOLDING_MAX, "locks")?;
    let _portion = app.teams.take(&app.teams.tests, &request.caller)?;
    let tested = app.policy_store.run_test(move |all| all.test(&name, version, asked)).await?;
    Ok(Answer::json(&tested.value).at(tested.revision).no_store())
}

fn at_most(field: &'static str, count: usize, max: usize, what: &str) -> Result<(), Invalid> {
    if count <= max {
        return Ok(());
    }
    let allowed = format!("at most {max} {what}");
    Err(Invalid::field(field, format!("must have {allowed}"), allowed))
}

/// `POST /v1/policies/{name}/versions/{version}/backtest`: runs the policy on recorded requests, to
/// show what it would have decided.
pub(crate) async fn backtest(app: &App, request: &Request<'_>) -> Answered {
    let (name, version) = name_and_version(request)?;
    let asked: api::Backtest = request.body_or_default()?;
    if let Some(binding) = &asked.binding {
        from_wire::catalog_name("binding", binding)?;
        super::bindings::shown(&app.policy_store.read().await?.value, binding, &request.caller)?;
    }
    let scope = request.caller.read_scope.clone();
    let _portion = app.teams.take(&app.teams.tests, &request.caller)?;
    let tested = app.evaluator.backtest(name, version, asked, scope).await?;
    Ok(Answer::json(&tested.value).at(tested.revision).no_store())
}

fn name_and_version(request: &Request<'_>) -> Result<(String, u64), Invalid> {
    let text = request.segment(1);
    let version = digits(text)
        .ok_or_else(|| wrong_value("version", text, "a number", "1, 2 and so on".to_owned()))?;
    Ok((from_wire::catalog_name("name", request.segment(0))?, version))
}

/// Returns who makes a change and why, for the audit log, and the caller's [`rank`].
pub(super) fn operator(request: &Request<'_>) -> Result<(Operator, Rank), Invalid> {
    let reason = from_wire::reason_or_none(request.query()?.text("reason"))?;
    Ok((request.caller.operator(reason), rank(&request.caller)))
}

/// Returns a check that the caller's credential is still valid, to be run when the change is made.
/// A change can wait behind other changes of the catalog, and one of those may revoke the
/// credential.
pub(super) fn entitlement(
    app: &App,
    request: &Request<'_>,
) -> impl Fn() -> Result<(), Denied> + Clone + use<> {
    let access = Arc::clone(&app.access);
    let caller = request.caller.clone();
    move || access.check_still_entitled(&caller)
}

/// The rank of a caller that may bind policies. A caller cannot change a binding of a higher rank.
pub(super) fn rank(caller: &Caller) -> Rank {
    match caller.role {
        Role::Admin => Rank::Admin,
        _ if caller.scope.is_whole() => Rank::Operator,
        _ => Rank::Team,
    }
}

/// Returns the page of `all` that the query's `cursor` and `limit` select. `all` must be sorted by
/// name. A cursor is the letter `p` followed by the last name of the previous page.
pub(super) fn page<T>(
    request: &Request<'_>,
    all: impl ExactSizeIterator<Item = T>,
    name: fn(&T) -> &str,
) -> Result<api::Page<'static, T>, Invalid> {
    let query = request.query()?;
    let (limit, total) = (query.limit()?, Some(all.len() as u64));
    let after = match query.text("cursor") {
        Some(text) => text.strip_prefix('p').filter(|name| is_name(name)).ok_or_else(bad_cursor)?,
        None => "",
    };
    let mut items: Vec<T> = all.skip_while(|item| name(item) <= after).take(limit + 1).collect();
    let more = items.len() > limit;
    items.truncate(limit);
    let next_cursor = items.last().filter(|_| more).map(|last| format!("p{}", name(last)).into());
    Ok(api::Page { items, next_cursor, total })
}

#[cfg(test)]
mod tests;
