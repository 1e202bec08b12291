//! Checks that a claim rule for GitHub Actions or gitlab.com names an owner or a repository.
//!
//! A claim rule is a credential for all JWTs that meet its `NAME=VALUE` conditions. Anybody can get
//! a JWT from these two issuers, so a rule with only `ref=refs/heads/main`, for example, would
//! admit the jobs of every repository in the world.

use crate::jwt::issuer::Issuer;

/// The claims of GitHub Actions that tell who owns a job. `job_workflow_ref` is not among them,
/// because a stranger can call a reusable workflow. Nor is `actor`, because a trusted person can
/// start a job in a stranger's repository.
const GITHUB: &str = "repository_id repository_owner_id enterprise_id repository repository_owner \
    enterprise workflow_ref repo";
/// The claims of gitlab.com that tell who owns a job.
const GITLAB: &str = "project_id namespace_id job_project_id job_namespace_id project_path \
    namespace_path job_project_path job_namespace_path";

/// Returns `None` if the conditions name an owner, or if the issuer needs none. Otherwise it
/// returns the claims to recommend in the error message.
pub(crate) fn missing(issuer: &Issuer, conditions: &[String]) -> Option<&'static str> {
    let (owners, advice) = match issuer.url.as_str() {
        "https://token.actions.githubusercontent.com" => {
            (GITHUB, "`repository_id` or `repository_owner_id`")
        }
        // Single sign-on through gitlab.com is exempt, because a person's token has groups and no
        // project.
        "https://gitlab.com" if issuer.name != Issuer::SSO => {
            (GITLAB, "`project_id` or `namespace_id`")
        }
        _ => return None,
    };
    let is_owner = |(name, value): (&str, &str)| {
        owners.split(' ').any(|owner| owner == name) && !value.starts_with('*')
    };
    let names_owner = |condition: (&str, &str)| match condition {
        // A subject alternates between names and values, as in
        // `repo:acme/shop:ref:refs/heads/main`.
        ("sub", subject) => subject.split(':').zip(subject.split(':').skip(1)).any(is_owner),
        claim => is_owner(claim),
    };
    (!conditions.iter().filter_map(|it| it.split_once('=')).any(names_owner)).then_some(advice)
}
