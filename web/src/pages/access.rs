//! The Access page, the forms that create and revoke credentials, and signing in and out.
//!
//! The Access page shows the visitor's own rights, the credentials of the service, and the requests
//! that were denied access. A visitor signs in with a secret or a JWT, or through single sign-on
//! (SSO) with an OIDC provider. The session cookie comes from the server, and these handlers only
//! pass it on to the browser.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::entries::EntryText;
use super::period::Period;
use super::prelude::*;
use crate::message::{Response, SignInStep};
use leasehold_util::secret;
use serde::de::IgnoredAny;

/// How many failed credentials the page asks for. The Journal page lists the rest.
const FAILED_SHOWN: usize = 20;
/// The most credentials that the service stores.
const CREDENTIALS_MAX: usize = 4_096;
/// The longest lifetime that the service allows for a credential.
const DAYS_MAX: u64 = 36_525;

#[derive(Template)]
#[template(path = "access/page.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    who: api::Caller,
    credentials: Block<List<api::Credential>>,
    /// The denied requests by source address, and the clients that `--auth required` would refuse.
    visitors: Block<api::Access>,
    period: Period,
    /// The requests of the period whose credential was missing, invalid or insufficient.
    failed: Block<api::Journal>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let who = cx.client.read("/v1/whoami").await?;
    let period = Period::read(cx, api::Journal::KEPT_MS)?;
    let failed = period.get(cx, "/v1/journal").query("kind", api::JournalKind::Access);
    let (credentials, visitors, failed) = join!(
        cx.get("/v1/credentials").sorted_list(CREDENTIALS_MAX, by_principal),
        cx.get("/v1/access").send(),
        failed.query("limit", FAILED_SHOWN).send(),
    );
    let failed = failed.map(api::Journal::merged);
    cx.page(Page { cx, who, credentials, visitors, period, failed })
}

fn by_principal(one: &api::Credential, other: &api::Credential) -> std::cmp::Ordering {
    (&one.principal, one.created_at).cmp(&(&other.principal, other.created_at))
}

#[derive(Template)]
#[template(path = "access/create.html")]
struct Create<'a> {
    cx: &'a Context<'a>,
    /// The new credential, once the form has been posted successfully.
    made: Option<api::CredentialCreated>,
    /// A random value in a hidden field, from which the idempotency key is made. A form that is
    /// sent twice therefore creates one credential, while a new form with the same values creates
    /// another.
    once: String,
}

/// Creates a credential. Unlike most actions it answers with a page and not with a redirect, which
/// would have to carry the secret in its URL.
pub(super) async fn create(cx: &Context<'_>) -> Reply {
    let create = async {
        let days = cx.number("days")?;
        if let Some(days) = days.filter(|days| !(1..=DAYS_MAX).contains(days)) {
            let detail = format!("`days` must be from 1 to {DAYS_MAX}, and is {days}.");
            return Err(Failure::invalid("days", detail));
        }
        let text = |key| Some(cx.value(key).trim()).filter(|it| !it.is_empty());
        let mut body = json!({
            "role": cx.required("role")?,
            "scopes": scopes(cx, "scopes")?,
            "read_scopes": scopes(cx, "read_scopes")?,
            "principal": text("principal"),
            "issuer": text("issuer"),
            "expires_in_ms": days.map(|days| days * format::DAY_MS),
            "reason": cx.required("reason")?,
        });
        // `kind` is the name of the API's field that takes the subject, or empty for a secret.
        match (cx.value("kind"), text("subject")) {
            ("", None) => {}
            ("", Some(_)) => {
                return Err(Failure::invalid(
                    "subject",
                    "A credential that authenticates with a secret has no subject. Leave the \
                     subject empty, or choose another authentication method.",
                ));
            }
            ("claims", _) => {
                body["claims"] = cx.required("subject")?.split(';').map(str::trim).collect()
            }
            (field, _) => body[field] = cx.required("subject")?.trim().into(),
        }
        let mut call = cx.post("/v1/credentials").json(&body);
        if cx.has_any(&["once"]) {
            // The key includes the values, so that somebody who goes back and edits the form gets a
            // new credential.
            let key = secret::sha256(format!("{}{body}", cx.value("once")).as_bytes());
            call = call.header("idempotency-key", secret::to_hex(&key));
        }
        call.send().await.map_err(|failure: Failure| failure.of_field(cx.value("kind"), "subject"))
    };
    let once = cx.value_or("once", secret::to_hex(&secret::random::<16>()));
    cx.page(Create { cx, made: cx.run_if_posted(create).await, once })
}

/// Reads a comma-separated list of scopes. To the API an empty list of scopes means all locks, so a
/// field that has only commas or spaces is refused, and only an empty field gives an empty list.
fn scopes<'a>(cx: &'a Context<'_>, key: &str) -> Block<Vec<&'a str>> {
    let typed = cx.raw(key);
    let scopes: Vec<_> =
        cx.value(key).split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
    if scopes.is_empty() && !typed.is_empty() {
        let detail = format!("`{key}` has only “{typed:.64}”, which names no prefix and no lock.");
        return Err(Failure::invalid(key, detail));
    }
    Ok(scopes)
}

#[derive(Template)]
#[template(path = "access/revoke.html")]
struct Revoke<'a> {
    cx: &'a Context<'a>,
    credential: Block<api::Credential>,
}

pub(super) async fn revoke(cx: &Context<'_>) -> Reply {
    let id = cx.required("id")?;
    let revoke = async {
        let call = cx.delete(format!("/v1/credentials/{}", segment(id)));
        call.query("reason", cx.required("reason")?).send::<IgnoredAny>().await
    };
    if cx.run_if_posted(revoke).await.is_some() {
        return cx.done(link("access"), Notice::CredentialRevoked);
    }
    if cx.found_it_gone() {
        return cx.done(link("access"), Notice::CredentialGone);
    }
    let credential =
        cx.get("/v1/credentials").all::<api::Credential>(CREDENTIALS_MAX).await.and_then(|all| {
            let missing = || Failure::not_found(format!("There is no credential `{id:.64}`."));
            all.into_iter().find(|it| it.id == id).ok_or_else(missing)
        });
    cx.page(Revoke { cx, credential })
}

#[derive(Template)]
#[template(path = "access/sign_in.html")]
struct SignIn<'a> {
    cx: &'a Context<'a>,
    /// The page that was asked for, with its query.
    next: String,
}

#[derive(Template)]
#[template(path = "access/unsent.html")]
struct Unsent<'a> {
    cx: &'a Context<'a>,
}

/// Tells a signed-out visitor how to send the posted form again.
pub(super) fn unsent(cx: &Context<'_>) -> Reply {
    cx.page(Unsent { cx })
}

/// Shows the sign-in form in place of the page that a signed-out visitor has asked for. A visitor
/// who has posted a form gets its fields back instead, to send them again after signing in.
pub(super) fn ask_to_sign_in(cx: &Context<'_>) -> Reply {
    let page = if cx.form.is_empty() {
        cx.page(SignIn { cx, next: format!("{}?{}", cx.name, cx.request.query) })?
    } else {
        unsent(cx)?
    };
    let status = cx.who.as_ref().err().map_or(401, |failure| failure.status);
    Ok(Response { status, ..page }.with("www-authenticate", "Bearer"))
}

pub(super) async fn sign_in(cx: &Context<'_>) -> Reply {
    let sign_in = async {
        let secret = cx.required("secret")?.trim_start_matches('\u{feff}').trim();
        if !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::invalid(
                "secret",
                "The secret must contain only visible ASCII characters, without spaces.",
            ));
        }
        // The API must know whether the browser uses HTTPS. The browser's `Origin` header tells
        // that even behind a proxy that does not.
        let origin = cx.header("origin").and_then(|origin| origin.split_once("://"));
        let mut call = cx.post("/v1/sign-in").header("authorization", format!("Bearer {secret}"));
        if let Some(scheme) = origin.map(|(scheme, _)| scheme).or(cx.header("x-forwarded-proto")) {
            call = call.header("x-forwarded-proto", scheme);
        }
        call.read_only().send::<IgnoredAny>().await
    };
    if cx.run_if_posted(sign_in).await.is_none() {
        return cx.page(SignIn { cx, next: cx.value("next").to_owned() });
    }
    Ok(with_cookie(cx, Response::redirect(super::next_page(cx))))
}

/// Redirects to the OIDC provider. The sign-in page comes here by a link and not by a form, because
/// the content security policy forbids a form to redirect to another site.
pub(super) async fn begin_sso(cx: &Context<'_>) -> Reply {
    let Some(sso) = cx.sso else { return sign_in(cx).await };
    follow_step(cx, sso.begin(cx.value("next")).await)
}

/// Handles the browser's return from the OIDC provider.
pub(super) async fn finish_sso(cx: &Context<'_>) -> Reply {
    let Some(sso) = cx.sso else { return sign_in(cx).await };
    let error = format!("{} {}", cx.value("error"), cx.value("error_description"));
    let code = if cx.has_any(&["error"]) { Err(error.trim()) } else { Ok(cx.value("code")) };
    let step = sso.finish(cx.value("state"), code).await;
    follow_step(cx, step.map(|(next, cookies)| (super::own_page(&next).to_string(), cookies)))
}

/// Redirects the browser as a step of single sign-on demands, or shows the sign-in form with the
/// error.
fn follow_step(cx: &Context<'_>, step: SignInStep) -> Reply {
    match step {
        Ok((to, cookies)) => Ok(cookies
            .iter()
            .fold(Response::redirect(to), |it, cookie| it.with("set-cookie", cookie))),
        Err(problem) => {
            cx.failure
                .get_or_init(|| Failure { title: "Single sign-on failed", ..(*problem).into() });
            cx.page(SignIn { cx, next: cx.value("next").to_owned() })
        }
    }
}

#[derive(Template)]
#[template(path = "access/sign_out.html")]
struct SignOut<'a> {
    cx: &'a Context<'a>,
}

pub(super) async fn sign_out(cx: &Context<'_>) -> Reply {
    match cx.run_if_posted(cx.post("/v1/sign-out").read_only().send::<IgnoredAny>()).await {
        Some(_) => Ok(with_cookie(cx, cx.done(link("sign-in"), Notice::SignedOut)?)),
        None => cx.page(SignOut { cx }),
    }
}

/// Passes the cookie that the API has set on to the browser.
fn with_cookie(cx: &Context<'_>, response: Response) -> Response {
    cx.client
        .cookie
        .take()
        .into_iter()
        .fold(response, |response, cookie| response.with("set-cookie", cookie))
}
