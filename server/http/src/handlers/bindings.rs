//! `/v1/bindings`: lists, reads and changes policy bindings.
//!
//! A *binding* applies a policy, with its settings, to all resources that match a pattern. Bindings
//! are stored in the *catalog*, the replicated store of policies and credentials. Each change makes
//! a new *revision* of the binding, and some earlier revisions are kept for a rollback.
//!
//! A caller with a *scope* (a credential that is limited to some resources) may read or change a
//! binding only if the scope covers its whole pattern. A binding also has the *rank* of whoever
//! changed it last, and a caller of a lower rank may not change it. The ranks are, from the lowest:
//! an operator with a scope, an operator without one, and an admin.
//!
//! Changes of the catalog run one at a time, so a change may have to wait. Its checks are therefore
//! in a closure, which the policy store calls with the current catalog when the change's turn has
//! come.

use super::policies::{entitlement, is_within, operator, page, rank};
use crate::answer::{Answer, Answered, with_warnings};
use crate::app::App;
use crate::request::{Request, precondition};
use actix_web::http::header::HeaderMap;
use leasehold_access::{Caller, Denied, quoted};
use leasehold_convert::{ApiError, from_wire};
use leasehold_core::Revision;
use leasehold_core::command::{BindingChange, Expected};
use leasehold_node::Team;
use leasehold_policy_host::{Catalog, Change, Inquiry};
use leasehold_wire::api::{self, Binding, Code, Problem, Role};

/// `GET /v1/bindings`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let catalog = app.policy_store.read().await?;
    let is_shown = |it: &&Binding| is_within(&request.caller.read_scope, &it.current.pattern);
    let all: Vec<_> = catalog.value.bindings().filter(is_shown).collect();
    let all =
        all.into_iter().map(|it| Binding::new(it.name.clone(), it.current.clone(), Vec::new()));
    let mut page = page(request, all, |binding| &binding.name)?;
    page.items.iter_mut().for_each(|it| add_rights(it, &catalog.value, &request.caller));
    if let Some(oldest) = page.items.iter().map(|it| it.current.changed_at).min() {
        let counted = app.statistics.activity(oldest).await;
        page.items.iter_mut().for_each(|it| app.policy_store.add_activity(it, &counted));
    }
    Ok(Answer::json(&page).at(catalog.revision).no_store())
}

/// `GET /v1/bindings/{name}`
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let name = from_wire::catalog_name("name", request.segment(0))?;
    let catalog = app.policy_store.read().await?;
    let mut binding = shown(&catalog.value, &name, &request.caller)?.clone();
    add_rights(&mut binding, &catalog.value, &request.caller);
    // Read the counts before the list of refused clients. In the other order, the counts could
    // include a refusal that is missing from the list.
    let counted = app.statistics.activity(binding.current.changed_at).await;
    app.policy_store.add_activity(&mut binding, &counted);
    app.policy_store.survey(Inquiry::Binding(name)).await.add_refused(&mut binding);
    Ok(tagged(binding, &request.caller, catalog.revision))
}

/// Sets the binding's rank, and whether the caller is forbidden to change it.
fn add_rights(binding: &mut Binding, catalog: &Catalog, caller: &Caller) {
    let its_rank = *binding.current.rank.insert(catalog.rank(&binding.name));
    let may_change = caller.role >= Role::Operator && rank(caller) >= its_rank;
    binding.read_only = !may_change || !is_within(&caller.scope, &binding.current.pattern);
}

/// A binding, if the caller may see it.
pub(super) fn shown<'a>(
    catalog: &'a Catalog,
    name: &str,
    caller: &Caller,
) -> Result<&'a Binding, Denied> {
    let (binding, scope) = (catalog.binding(name)?, &caller.read_scope);
    caller.within(scope, is_within(scope, &binding.current.pattern), || {
        format!("the pattern of the binding `{name}`")
    })?;
    Ok(binding)
}

/// Checks that the caller's scope covers the existing binding of this name, if there is one.
fn may_replace(catalog: &Catalog, name: &str, caller: &Caller) -> Result<(), Denied> {
    let is_own =
        catalog.binding(name).ok().is_none_or(|it| is_within(&caller.scope, &it.current.pattern));
    caller.within(&caller.scope, is_own, || format!("the pattern of the binding `{name}`"))
}

fn may_bind(pattern: &str, caller: &Caller) -> Result<(), Denied> {
    caller.within(&caller.scope, is_within(&caller.scope, pattern), || {
        format!("all of {}", quoted(pattern))
    })
}

/// Refuses a binding that would exceed the quota of the caller's team (all callers with the same
/// scope). The number of bindings is limited, so one team could otherwise use them all up.
fn check_quota(
    catalog: &Catalog,
    new: &Binding,
    caller: &Caller,
    team: Option<Team>,
) -> Result<(), ApiError> {
    let Some(team) = team else { return Ok(()) };
    for (max, patterns) in catalog.limits_of_teams(new) {
        let own = patterns.iter().filter(|it| is_within(&caller.scope, it)).count() as u64;
        if !team.may_have(|| own + 1, patterns.len() as u64 + 1, max as u64) {
            let detail = format!(
                "the binding `{}` would exceed the team's quota: the team has {own} of the {max} \
                 such bindings that all teams share; delete one of the team's bindings",
                new.name
            );
            return Err(Problem::new(409, Code::Conflict, detail).into());
        }
    }
    Ok(())
}

/// `PUT /v1/bindings/{name}`
pub(crate) async fn put(app: &App, request: &Request<'_>) -> Answered {
    let name = from_wire::catalog_name("name", request.segment(0))?;
    let wanted: api::SetBinding = api::parse(&request.body)?;
    from_wire::catalog_name("policy", &wanted.policy)?;
    let patterns = [&wanted.pattern].into_iter().chain(wanted.except.iter().flatten());
    let doubt = api::pattern::doubt_of_settings(&wanted.policy, &wanted.settings);
    let warnings = patterns.filter_map(|it| api::pattern::doubt(it)).chain(doubt).collect();
    let (headers, caller, by) =
        (request.head.headers.clone(), request.caller.clone(), operator(request)?);
    let _portion = app.teams.take(&app.teams.changes, &request.caller)?;
    let team = app.teams.of(&caller);
    let entitled = entitlement(app, request);
    let change =
        app.policy_store.bind(by, ("set_binding", name.clone()), move |catalog, author| {
            // The credential may have been revoked while this change waited.
            entitled()?;
            may_bind(&wanted.pattern, &caller)?;
            may_replace(catalog, &name, &caller)?;
            check_precondition(&headers, catalog, &name)?;
            let change = catalog.bind(&name, wanted, author)?;
            check_quota(catalog, &change.value, &caller, team)?;
            Ok(with_target(change))
        });
    let done = app.teams.audited(&request.caller, change).await?;
    // Add which requests and locks the binding matches. The change has been made, so if the team
    // has no quota left for that work, respond without those figures instead of failing.
    let binding = match app.teams.take(&app.teams.tests, &request.caller) {
        Ok(_portion) => {
            app.evaluator.with_reach(done.value, request.caller.read_scope.clone()).await
        }
        Err(_) => done.value,
    };
    with_warnings(Ok(tagged(binding, &request.caller, done.revision)), warnings)
}

/// `POST /v1/bindings/{name}/rollback`. It runs no policy, so a broken policy cannot prevent its
/// own rollback.
pub(crate) async fn rollback(app: &App, request: &Request<'_>) -> Answered {
    let name = from_wire::catalog_name("name", request.segment(0))?;
    let wanted: api::Rollback = request.body_or_default()?;
    let (headers, caller, by) =
        (request.head.headers.clone(), request.caller.clone(), operator(request)?);
    let _portion = app.teams.take(&app.teams.changes, &request.caller)?;
    let team = app.teams.of(&caller);
    let entitled = entitlement(app, request);
    let change =
        app.policy_store.change(by, ("rollback_binding", name.clone()), move |catalog, author| {
            entitled()?;
            catalog.binding(&name)?;
            may_replace(catalog, &name, &caller)?;
            check_precondition(&headers, catalog, &name)?;
            let change = catalog.rollback(&name, wanted.revision, author)?;
            let is_own = is_within(&caller.scope, &change.value.current.pattern);
            caller.within(&caller.scope, is_own, || {
                "the pattern of the binding's requested revision".to_owned()
            })?;
            check_quota(catalog, &change.value, &caller, team)?;
            Ok(with_target(change))
        });
    let done = app.teams.audited(&request.caller, change).await?;
    Ok(tagged(done.value, &request.caller, done.revision))
}

/// `DELETE /v1/bindings/{name}`
pub(crate) async fn delete(app: &App, request: &Request<'_>) -> Answered {
    let name = from_wire::catalog_name("name", request.segment(0))?;
    let shape = api::BindingDeleted { name: name.clone(), deleted: true };
    let (headers, caller, by) =
        (request.head.headers.clone(), request.caller.clone(), operator(request)?);
    let _portion = app.teams.take(&app.teams.changes, &request.caller)?;
    let entitled = entitlement(app, request);
    let change =
        app.policy_store.change(by, ("delete_binding", name.clone()), move |catalog, author| {
            entitled()?;
            let target = target(catalog.binding(&name)?);
            may_replace(catalog, &name, &caller)?;
            check_precondition(&headers, catalog, &name)?;
            Ok((catalog.unbind(&name, author)?, target))
        });
    let done = app.teams.audited(&request.caller, change).await?;
    Ok(Answer::json(&shape).at(done.revision).no_store())
}

/// Checks `If-Match` or `If-None-Match` against the binding's current revision. The write that
/// follows succeeds only if the catalog is still at the version of `catalog`, so no other change
/// can come between the check and the write.
fn check_precondition(headers: &HeaderMap, catalog: &Catalog, name: &str) -> Result<(), ApiError> {
    let current = catalog.binding(name).ok().map(|binding| Revision(binding.current.revision));
    let absent = "there is no such binding: send If-None-Match: * to create it";
    let expected = precondition::expected(headers, current, absent)?;
    if expected == current.map_or(Expected::Absent, Expected::Version) {
        return Ok(());
    }
    let is_absent = current.is_none();
    let current = current.map_or_else(|| "none".to_owned(), |now| now.0.to_string());
    let detail = match expected {
        Expected::Absent => format!("the binding `{name}` exists already, at revision {current}"),
        _ if is_absent => format!("If-Match names a revision, but there is no binding `{name}`"),
        _ => format!(
            "If-Match does not match the binding `{name}`, whose current revision is {current}: \
             somebody changed the binding"
        ),
    };
    let mut problem = Problem::new(412, Code::PreconditionFailed, detail);
    problem.current = Some(current.into());
    Err(problem.into())
}

/// The target of a change's audit record. The record outlives the binding's kept revisions, so it
/// has the whole rule. The limits on settings and patterns keep that below 10 KiB.
fn target(Binding { name, current, .. }: &Binding) -> String {
    let rule = serde_json::to_string(&api::SetBinding::from(current.clone()))
        .expect("shapes have string keys");
    let change = BindingChange {
        name,
        revision: current.revision,
        mode: current.mode.as_str(),
        policy: &current.policy,
        version: current.version,
        pattern: &current.pattern,
        rule: Some(&rule),
    };
    change.to_string()
}

fn with_target(change: Change<Binding>) -> (Change<Binding>, String) {
    let target = target(&change.value);
    (change, target)
}

/// Renders a binding with its revision as the `ETag`. Earlier revisions, their refusals, and held
/// locks that lie outside the caller's scope are left out.
fn tagged(mut binding: Binding, caller: &Caller, revision: u64) -> Answer {
    binding.earlier.retain(|earlier| is_within(&caller.read_scope, &earlier.pattern));
    if binding.last_refusing().is_none() {
        binding.earlier_activity = None;
        binding.denials.retain(|denial| denial.revision == binding.current.revision);
    }
    binding.denials.iter_mut().for_each(|it| it.hide_held(|name| caller.read_scope.covers(name)));
    Answer::json(&binding).tagged(binding.current.revision).at(revision).no_store()
}
