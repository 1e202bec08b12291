//! The forms that upload a WebAssembly file as a new version of a policy, and that delete a
//! version.

use super::subject::find_version;
use super::{all_bindings, policy_path};
use crate::pages::prelude::*;

/// The checks that the service makes of an upload, in their order. Its error names only the check
/// that failed, so the page needs this list to show which ones passed and which were not run.
const STEPS: [&str; 7] = ["size", "parse", "structure", "component", "compile", "link", "describe"];

#[derive(Template)]
#[template(path = "policies/upload.html")]
struct Upload<'a> {
    cx: &'a Context<'a>,
    uploaded: Option<api::PolicyUploaded>,
    /// The bindings (the policy applied to a pattern of locks) that use another version of it. An
    /// upload does not move them to the new one.
    behind: Vec<api::Binding>,
    /// The index in `STEPS` of the check that failed, and its message.
    rejected: Option<(usize, String)>,
}

/// Uploads a policy. Unlike most actions it answers with a page, which lists the checks, and not
/// with a redirect. A reload does no harm, because uploading the same bytes again creates no new
/// version.
pub(crate) async fn upload(cx: &Context<'_>) -> Reply {
    let upload = async {
        let file = cx
            .file("file")
            .ok_or_else(|| Failure::invalid("file", "Choose a WebAssembly file to upload."))?;
        let path = match cx.required("name") {
            Ok(name) => policy_path(name) + "/versions",
            Err(_) => "/v1/policies".to_owned(),
        };
        let call = cx.post(path).copy_fields(&["reason"]);
        call.bytes("application/wasm", file.bytes.clone()).send::<api::PolicyUploaded>().await
    };
    let Some(new) = cx.run_if_posted(upload).await else { return upload_page(cx) };
    let mut behind = all_bindings(cx).await.unwrap_or_default();
    behind.retain(|it| it.current.policy == new.name && it.current.version != new.version);
    cx.page(Upload { cx, uploaded: Some(new), behind, rejected: None })
}

/// The upload form, with the failed check if an upload was just refused.
pub(crate) fn upload_page(cx: &Context<'_>) -> Reply {
    let rejected = cx.failure().and_then(failed_check);
    cx.page(Upload { cx, uploaded: None, behind: Vec::new(), rejected })
}

/// The failed check and what it has found. The `detail` is used only if the error lists no faults,
/// because it repeats the check's name, and may have advice for users of `curl`.
fn failed_check(failure: &Failure) -> Option<(usize, String)> {
    let step = failure.reason.as_deref().filter(|_| failure.code == api::Code::InvalidPolicy)?;
    let messages: Vec<&str> = failure.problems.iter().map(|it| it.message.as_str()).collect();
    let found = if messages.is_empty() { failure.detail.clone() } else { messages.join(". ") };
    Some((STEPS.iter().position(|known| *known == step)?, found))
}

#[derive(Template)]
#[template(path = "policies/delete.html")]
struct Delete<'a> {
    cx: &'a Context<'a>,
    policy: api::Policy,
    version: api::PolicyVersion,
}

pub(crate) async fn delete(cx: &Context<'_>) -> Reply {
    let name = cx.required("name")?;
    cx.required("version")?;
    let (policy, version) = match find_version(cx, name, cx.number("version")?).await {
        // A form that is sent twice finds the version gone.
        Err(Failure { status: 404, .. }) if cx.is_post() => {
            return cx.done(link("policies"), Notice::Deleted);
        }
        found => found?,
    };
    let delete = async {
        let call = cx.delete(format!("{}/versions/{}", policy_path(name), version.version));
        call.query("reason", cx.required("reason")?).send::<api::PolicyDeleted>().await
    };
    match cx.run_if_posted(delete).await {
        Some(_) if policy.versions.len() == 1 => cx.done(link("policies"), Notice::Deleted),
        Some(_) => cx.done(link("policy").with("name", name), Notice::Deleted),
        None => cx.page(Delete { cx, policy, version }),
    }
}
