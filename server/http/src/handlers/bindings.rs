//! `/v1/bindings`: which policy judges which resources.

use super::policies::{checked_name, operator, page};
use crate::answer::{Answer, Answered};
use crate::failure::Fault;
use crate::policies;
use crate::request::head::Head;
use crate::request::{Request, precondition};
use leasehold_core::Revision;
use leasehold_core::command::Expected;
use leasehold_policy_host::{Catalog, Change};
use leasehold_wire::{self as wire, Binding, Code, Problem};
use std::time::Instant;

/// `GET /v1/bindings`
pub(crate) async fn list(request: Request) -> Answered {
    let catalog = policies::read(&request).await?;
    let all = catalog.value.bindings().map(|Binding { name, current, .. }| Binding {
        name: name.clone(),
        current: current.clone(),
        earlier: Vec::new(),
        activity: None,
    });
    let mut page = page(&request, all, |binding| &binding.name)?;
    for binding in &mut page.items {
        binding.activity = request.app.policies.engine.activity(binding, Instant::now());
    }
    Ok(Answer::json(&page).at(catalog.revision).no_store())
}

/// `GET /v1/bindings/{name}`
pub(crate) async fn get(request: Request) -> Answered {
    request.query()?;
    let name = checked_name("name", request.id())?;
    let catalog = policies::read(&request).await?;
    Ok(tagged(catalog.value.binding(&name)?, catalog.revision))
}

/// `PUT /v1/bindings/{name}`
pub(crate) async fn put(request: Request) -> Answered {
    let name = checked_name("name", request.id())?;
    let wanted: wire::SetBinding = wire::parse(&request.body)?;
    checked_name("policy", &wanted.policy)?;
    let (head, by) = (request.head.clone(), operator(&request)?);
    let done = policies::change(&request, by, "set_binding", move |catalog, all, author| {
        check_precondition(&head, catalog, &name)?;
        let change = catalog.bind(&name, wanted, author)?;
        all.check_settings(&change.value.current)?;
        Ok(with_target(change))
    })
    .await?;
    Ok(tagged(&done.value, done.revision))
}

/// `POST /v1/bindings/{name}/rollback`. It runs no policy, so no policy can prevent it.
pub(crate) async fn rollback(request: Request) -> Answered {
    let name = checked_name("name", request.id())?;
    let wanted = match request.body.is_empty() {
        true => wire::Rollback::default(),
        false => wire::parse(&request.body)?,
    };
    let (head, by) = (request.head.clone(), operator(&request)?);
    let done = policies::change(&request, by, "rollback_binding", move |catalog, _, author| {
        catalog.binding(&name)?;
        check_precondition(&head, catalog, &name)?;
        Ok(with_target(catalog.rollback(&name, wanted.revision, author)?))
    })
    .await?;
    Ok(tagged(&done.value, done.revision))
}

/// `DELETE /v1/bindings/{name}`
pub(crate) async fn delete(request: Request) -> Answered {
    let name = checked_name("name", request.id())?;
    let shape = wire::BindingDeleted { name: name.clone(), deleted: true };
    let (head, by) = (request.head.clone(), operator(&request)?);
    let done = policies::change(&request, by, "delete_binding", move |catalog, _, _| {
        let target = target(catalog.binding(&name)?);
        check_precondition(&head, catalog, &name)?;
        Ok((catalog.unbind(&name)?, target))
    })
    .await?;
    Ok(Answer::json(&shape).at(done.revision).no_store())
}

/// The write is conditional on the version of `catalog`, so what holds here holds then.
fn check_precondition(head: &Head, catalog: &Catalog, name: &str) -> Result<(), Fault> {
    let current = catalog.binding(name).ok().map(|binding| Revision(binding.current.revision));
    let absent = "there is no such binding: If-None-Match: * makes one";
    let expected = precondition::expected(head, current, absent)?;
    if expected == current.map_or(Expected::Absent, Expected::Version) {
        return Ok(());
    }
    let current = current.map_or_else(|| "none".to_owned(), |now| now.0.to_string());
    let detail = match expected {
        Expected::Absent => format!("the binding `{name}` exists already, at revision {current}"),
        _ => format!("the present revision is {current}: somebody changed the binding"),
    };
    let problem = Problem::new(412, Code::PreconditionFailed, detail);
    Err(Problem { current: Some(current.into()), ..problem }.into())
}

/// The audit outlives the kept revisions, so it says what was bound.
fn target(Binding { name, current, .. }: &Binding) -> String {
    let wire::BindingRevision { revision, policy, version, pattern, mode, .. } = current;
    format!("{name} (revision {revision}: {mode} {policy}@{version} on {pattern})")
}

fn with_target(change: Change<Binding>) -> (Change<Binding>, String) {
    let target = target(&change.value);
    (change, target)
}

fn tagged(binding: &Binding, revision: u64) -> Answer {
    Answer::json(binding).tagged(binding.current.revision).at(revision).no_store()
}
