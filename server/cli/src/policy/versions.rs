//! `policy push`, `pull`, `list`, `show`, `delete` and `backtest`: the commands that manage and
//! inspect the policies in a cluster.
//!
//! Each upload of a policy's Wasm file is a numbered *version*. A *binding* applies one version,
//! with settings, to the resources that match a pattern. The API calls a built-in policy `ready`
//! until its first binding stores it in the cluster.

use super::args::{self, Named};
use super::mistakes::point_at_mistakes;
use super::{input, render};
use crate::escape::escape;
use crate::failure::Failure;
use crate::notice;
use crate::service::Service;
use clap::ArgMatches;
use leasehold_client::{Answer, Error};
use leasehold_wire::api::{Backtest, Binding, Code, PolicyVersion, Problem};
use serde_json::json;
use std::cmp::Reverse;
use std::fs::File;
use std::io::Write as _;

pub(super) async fn push(given: &args::Push, service: &Service) -> Result<(), Failure> {
    let name = given.name.as_str();
    // This read only gets a first response from the service. Until it has one, a slow command tells
    // the user that it is waiting for the service. That would mislead here, where the upload is
    // slow because the policy is being compiled.
    if_found(service.client.binding(name).await)?;
    let wasm = match &given.file {
        Some(path) => input::wasm(path)?,
        None => {
            let missing = || {
                Failure::Usage(format!(
                    "`{name}` is not a built-in policy: give the path of its .wasm file after the \
                     name"
                ))
            };
            leasehold_builtin_policies::wasm(name).ok_or_else(missing)?.to_vec()
        }
    };
    let pushed = service.client.upload_policy(name, wasm, given.reason.text()).await?;
    let remark = if pushed.created { "" } else { "\nIt is now the newest version." };
    service.output.show(&pushed.value, |pushed| render::uploaded(pushed) + remark)
}

pub(super) async fn pull(given: &args::Pull, service: &Service) -> Result<(), Failure> {
    let args::Pull { policy: named, file: path } = given;
    let PolicyVersion { version, sha256, bytes, .. } = find(service, named).await?;
    let wasm = service.client.download_policy(&named.name, version).await?;
    let written = File::create_new(path).and_then(|mut file| file.write_all(&wasm));
    written.map_err(|error| input::wrong(path, error))?;
    let pulled = json!({"name": named.name, "version": version, "bytes": bytes, "sha256": sha256});
    let line = format!(
        "{}@{version} is in {}: {bytes} bytes, sha256 {sha256}",
        named.name,
        path.display()
    );
    service.output.show(&pulled, |_| escape(&line))
}

pub(super) async fn list(service: &Service) -> Result<(), Failure> {
    let policies = service.client.policies().all().await?;
    let mut bindings = service.client.bindings().all().await?;
    // Sort the bindings in the order in which a node runs them: by the rank of their author (an
    // admin's first), then by their stage, `role`, and then by `order`. The sort is stable, so ties
    // stay in the order of their names, as they do on a node.
    bindings.sort_by_key(|Binding { current, .. }| {
        (Reverse(current.rank), current.role, current.order)
    });
    let ready = service.client.ready_policies().all().await?;
    let all = json!({"policies": policies, "ready": ready, "bindings": bindings});
    service.output.show(&all, |_| render::overview(&[policies, ready].concat(), &bindings))
}

/// Shows the policy or the binding of this name, or both, because they may have the same name.
pub(super) async fn show(name: &str, service: &Service) -> Result<(), Failure> {
    let policy = if_found(service.client.policy(name).await)?;
    let binding = if_found(service.client.binding(name).await)?;
    let mut parts: Vec<_> =
        policy.iter().map(render::policy).chain(binding.iter().map(render::history)).collect();
    if parts.is_empty() {
        return Err(not_found(format!(
            "no policy or binding is named `{name}`: see `policy list`"
        )));
    }
    if let Some(binding) = &binding
        && binding.current.policy != name
    {
        parts.extend(render::quarantine(binding));
    }
    service.output.show(&json!({"policy": policy, "binding": binding}), |_| parts.join("\n\n"))
}

pub(super) async fn delete(given: &args::Delete, service: &Service) -> Result<(), Failure> {
    let Named { name, version } = given.policy.clone();
    let version = version.ok_or_else(|| {
        Failure::Usage(format!(
            "the policy version is missing: name the version to delete, such as {name}@1"
        ))
    })?;
    let deleted = service.client.delete_policy(&name, version, given.reason.text()).await?;
    service.output.show(&deleted.value, |_| format!("{name}@{version} is deleted"))
}

/// Runs a policy on the recorded past requests, and shows which verdicts would change. `line` has
/// the positions of the flags, which pair each `--message` with its `--rule`.
pub(super) async fn backtest(
    given: &args::Backtest,
    line: &ArgMatches,
    service: &Service,
) -> Result<(), Failure> {
    let named = &given.policy;
    let candidate = find(service, named).await?;
    let binding = given.binding.clone();
    let bound = match &binding {
        Some(name) => Some(service.client.binding(name).await?.value.current),
        None => None,
    };
    // Start from the binding's settings only if it has the same policy, as `policy bind` would.
    let kept = bound.filter(|bound| bound.policy == named.name).map(|bound| bound.settings);
    let mut kept = kept.unwrap_or_default();
    input::unset(&given.unset, &candidate.about, &mut kept)?;
    let settings = input::settings(line, &candidate.about, kept)?;
    let pattern = given.pattern.clone();
    let on_renew = given.on_renew;
    let request =
        Backtest { binding, pattern, settings: Some(settings.clone()), on_renew, except: None };
    let tested = service.client.backtest(&named.name, candidate.version, &request).await;
    let tested = tested.map_err(|error| point_at_mistakes(error.into(), &settings))?;
    render::caveats(&tested).iter().for_each(|caveat| notice::warning(caveat));
    let mut used = String::new();
    if request.binding.is_none() {
        let pattern = escape(request.pattern.as_deref().unwrap_or("**"));
        let set = request.settings.as_ref().filter(|set| !set.is_empty()).map(render::settings);
        let set = escape(set.as_deref().unwrap_or("the default settings"));
        used =
            format!("Tested on {pattern} with {set}. Pass --binding to use those of a binding.\n");
    }
    service.output.show(&tested.value, |tested| {
        let present = tested.present.as_ref().map(|it| format!("\n\n{}", render::present(it)));
        format!("{used}{}{}", render::backtested(tested), present.unwrap_or_default())
    })
}

/// The named version, or else the newest.
pub(super) async fn find(service: &Service, named: &Named) -> Result<PolicyVersion, Failure> {
    let policy = service.client.policy(&named.name).await?.value;
    let wanted = |one: &&PolicyVersion| named.version.is_none_or(|version| version == one.version);
    policy.versions.iter().rfind(wanted).cloned().ok_or_else(|| {
        let (version, kept) = (named.version.unwrap_or_default(), render::versions(&policy));
        not_found(format!(
            "the policy `{}` has no version {version}; its versions are: {kept}",
            named.name
        ))
    })
}

/// Turns the error for an unknown name into `None`.
pub(super) fn if_found<T>(answer: Result<Answer<T>, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(error) if error.code() == Some(Code::NotFound) && !is_no_route(&error) => Ok(None),
        other => other.map(|answer| Some(answer.value)),
    }
}

/// Whether a `not_found` means that the server's URL is wrong.
fn is_no_route(error: &Error) -> bool {
    error.problem().is_some_and(|problem| problem.reason.as_deref() == Some(Problem::NO_ROUTE))
}

pub(super) fn not_found(detail: String) -> Failure {
    Error::from(Problem::new(404, Code::NotFound, detail)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_url_is_not_taken_for_an_unknown_name() {
        let problem = Problem::new(404, Code::NotFound, "any words");
        assert_eq!(if_found::<()>(Err(problem.clone().into())), Ok(None));
        assert!(if_found::<()>(Err(problem.with_reason(Problem::NO_ROUTE).into())).is_err());
    }
}
