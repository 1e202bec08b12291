//! Anybody can get a JWT from GitHub or gitlab.com, so a rule for them must say whose JWTs it admits.

use crate::jwt::issuer::Issuer;

/// The claims that tell whose job it is. `job_workflow_ref` does not, since a stranger may call a
/// reusable workflow. Nor does `actor`, since a person can start a job in a stranger's repository.
const GITHUB: &str = "repository_id repository_owner_id enterprise_id repository repository_owner \
    enterprise workflow_ref repo";
const GITLAB: &str = "project_id namespace_id job_project_id job_namespace_id project_path \
    namespace_path job_project_path job_namespace_path";

/// If a rule with these conditions would admit strangers, returns the claims of which it needs one.
pub(crate) fn missing(issuer: &Issuer, conditions: &[String]) -> Option<&'static str> {
    let (owners, advice) = match issuer.url.as_str() {
        "https://token.actions.githubusercontent.com" => {
            (GITHUB, "`repository_id` or `repository_owner_id`")
        }
        // People who sign in with gitlab.com have groups, and no project.
        "https://gitlab.com" if issuer.name != Issuer::SSO => {
            (GITLAB, "`project_id` or `namespace_id`")
        }
        _ => return None,
    };
    let is_owner = |(name, value): (&str, &str)| {
        owners.split(' ').any(|owner| owner == name) && !value.starts_with('*')
    };
    let names_owner = |condition: (&str, &str)| match condition {
        // A subject is a row of names and values, as in `repo:acme/shop:ref:refs/heads/main`.
        ("sub", subject) => subject.split(':').zip(subject.split(':').skip(1)).any(is_owner),
        claim => is_owner(claim),
    };
    (!conditions.iter().filter_map(|it| it.split_once('=')).any(names_owner)).then_some(advice)
}
