//! Single sign-on for the dashboard, through an OpenID Connect provider.
//!
//! A sign-in takes two requests. [`Access::begin_sso`] redirects the browser to the provider. After
//! the person has logged in there, the provider redirects the browser to the callback page with an
//! authorization code. [`Access::finish_sso`] trades that code for an ID token, finds the
//! credential that matches the token's claims, and begins a session.
//!
//! Between the two requests, the state of the sign-in is kept in a signed cookie. So the requests
//! may reach different nodes.

use super::Browser;
use crate::Access;
use crate::browser::provider::{Challenge, Oidc, Provider, Tokens, unusable};
use crate::caller::{Caller, Denied, quoted, unauthenticated};
use crate::jwt::claims;
use crate::jwt::issuer::Issuer;
use crate::jwt::verify::{self, Verified};
use crate::jwt_callers::{Via, overage};
use crate::tls::now_ms;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use oauth2::RedirectUrl;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The suffix of the name of the cookie that holds a `PendingSignIn`.
const COOKIE: &str = "-sso";
/// How long a person may take at the provider. It leaves time for a password and a second factor.
const SIGN_IN_WITHIN_MS: u64 = 10 * 60_000;
/// How many requests of sign-ins may wait for the provider at once. Each counts against the limit
/// on concurrent dashboard pages, so a slow provider would otherwise block the other pages. One
/// source address may use half of this number.
const AT_ONCE_MAX: usize = 8;
/// The longest address to return to after the sign-in. A longer one would not fit into the cookie,
/// and is dropped.
const NEXT_BYTES_MAX: usize = 2_000;
/// How many finished sign-ins are remembered. It is more than a node sees within
/// `SIGN_IN_WITHIN_MS`, after which a replay fails anyway.
const FINISHED_MAX: usize = 4_096;
/// How long a sign-in waits for a signing key that this node does not have yet. It covers the pause
/// between two fetches of the provider's keys, and the timeout of one fetch.
const KEYS_WITHIN: Duration = Duration::from_secs(8);
const KEYS_CHECKED_EVERY: Duration = Duration::from_millis(200);

pub(crate) struct Sso {
    provider: Provider,
    /// The source address of each request that is waiting for the provider.
    in_flight: Mutex<Vec<Option<IpAddr>>>,
    /// The `state` values of the sign-ins that this node has finished last, so that it refuses a
    /// replayed callback. A replay at another node fails too, because the provider refuses a code
    /// that has been used.
    finished: Mutex<VecDeque<String>>,
}

/// Removes a request's entry from `Sso::in_flight` when the request ends or is cancelled.
struct InFlight<'a> {
    sso: &'a Sso,
    source: Option<IpAddr>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.sso.in_flight.lock();
        if let Some(at) = in_flight.iter().position(|other| *other == self.source) {
            in_flight.swap_remove(at);
        }
    }
}

/// The contents of the cookie that carries a sign-in from its start to the callback.
#[derive(Serialize, Deserialize)]
struct PendingSignIn {
    challenge: Challenge,
    /// The address to return to after the sign-in.
    next: String,
    until_ms: u64,
}

/// A redirect of the browser, with the cookies to set.
#[expect(missing_debug_implementations, reason = "it holds cookies")]
#[non_exhaustive]
pub struct Onward {
    /// The address to redirect to.
    pub to: String,
    /// The `Set-Cookie` values.
    pub cookies: Vec<String>,
}

impl Sso {
    pub(crate) fn new(settings: Oidc) -> Self {
        Self {
            provider: Provider::new(settings),
            in_flight: Mutex::default(),
            finished: Mutex::default(),
        }
    }

    /// Records that the sign-in with this `state` is finished. Fails if it was finished before.
    fn finish_once(&self, state: String) -> Result<(), Denied> {
        let mut finished = self.finished.lock();
        if finished.contains(&state) {
            return Err(refuse(
                "the identity provider's response to this sign-in was used before: sign in again",
            ));
        }
        finished.push_front(state);
        finished.truncate(FINISHED_MAX);
        Ok(())
    }
}

impl Access {
    /// The URL of the callback page to give to the provider, or `None` without single sign-on.
    ///
    /// It is the configured URL for the browser's host, or else the first configured URL, or else
    /// one that is built from the `Host` header. A forged header does no harm, because the provider
    /// accepts only the URLs that are registered with it.
    pub fn redirect_url(&self, browser: &Browser) -> Option<String> {
        let configured = &self.sso.as_ref()?.provider.settings.redirect_urls;
        let host = &browser.host;
        let is_here =
            |url: &&String| url.split('/').nth(2).is_some_and(|it| it.eq_ignore_ascii_case(host));
        let scheme = if self.is_https(browser) { "https" } else { "http" };
        let chosen = configured.iter().find(is_here).or(configured.first()).cloned();
        Some(chosen.unwrap_or_else(|| format!("{scheme}://{host}/ui/{}", Oidc::CALLBACK)))
    }

    /// Sends the browser to the provider. After the sign-in it returns to `next`.
    pub async fn begin_sso(
        &self,
        source: Option<IpAddr>,
        browser: &Browser,
        next: &str,
    ) -> Result<Onward, Denied> {
        let (sso, _in_flight) = self.enter_sso(source)?;
        let redirect_url = RedirectUrl::new(self.redirect_url(browser).unwrap_or_default())
            .map_err(|_| {
                refuse(
                    "the request has no usable Host header to build the OIDC redirect URL from: \
                     set --oidc-redirect-url",
                )
            })?;
        let (to, challenge) = sso.provider.authorize(redirect_url).await?;
        let next = if next.len() <= NEXT_BYTES_MAX { next } else { "" };
        let pending = PendingSignIn {
            challenge,
            next: next.to_owned(),
            until_ms: now_ms() + SIGN_IN_WITHIN_MS,
        };
        let text = BASE64.encode(serde_json::json!(pending).to_string());
        Ok(Onward {
            to,
            cookies: vec![self.cookie(COOKIE).set(&text, is_secure(&pending.challenge))],
        })
    }

    /// Handles the provider's redirect to the callback page, and begins the person's session.
    /// `answer` is the authorization code from that redirect, or the error that the provider sent
    /// instead.
    pub async fn finish_sso(
        &self,
        source: Option<IpAddr>,
        browser: &Browser,
        state: &str,
        answer: Result<&str, &str>,
    ) -> Result<Onward, Denied> {
        let (sso, _in_flight) = self.enter_sso(source)?;
        let PendingSignIn { challenge, next, .. } = self.pending_sign_in(browser, state)?;
        let code = answer.map_err(|error| {
            let cure = "Check --oidc-scopes, and that the provider lets you use this application";
            refuse(format!(
                "the identity provider refuses the sign-in with {}. {cure}",
                quoted(error)
            ))
        })?;
        let tokens = sso.provider.exchange(code, &challenge).await?;
        let jwt = self.verify_id_token(&tokens.id_token, &challenge).await?;
        let caller = self.person(&sso.provider, jwt, &tokens).await?;
        self.check_proof(&caller)?;
        let session = self.begin_session(&caller, is_secure(&challenge));
        sso.finish_once(challenge.state)?;
        tracing::info!(
            principal = caller.principal.as_str(),
            credential = caller.credential(),
            "signed in"
        );
        Ok(Onward { to: next, cookies: vec![session, self.cookie(COOKIE).remove()] })
    }

    /// Counts this request among those that wait for the provider. Fails if there are too many, or
    /// if single sign-on is not configured.
    fn enter_sso(&self, source: Option<IpAddr>) -> Result<(&Sso, InFlight<'_>), Denied> {
        let sso = self.sso.as_ref().ok_or_else(|| {
            refuse("single sign-on is not configured: this node has no --oidc-issuer")
        })?;
        let mut in_flight = sso.in_flight.lock();
        let own = in_flight.iter().filter(|other| **other == source).count();
        if in_flight.len() >= AT_ONCE_MAX || own >= AT_ONCE_MAX / 2 {
            return Err(unusable(format!(
                "{} other sign-ins are already waiting for its response",
                in_flight.len()
            )));
        }
        in_flight.push(source);
        Ok((sso, InFlight { sso, source }))
    }

    /// Reads the pending sign-in from the browser's cookie, and checks that it has the callback's
    /// `state`. So only the browser that began a sign-in can finish it.
    fn pending_sign_in(&self, browser: &Browser, state: &str) -> Result<PendingSignIn, Denied> {
        let cookie = self.cookie(COOKIE);
        let text = cookie.find(browser).and_then(|value| cookie.verify(value));
        let pending = text.and_then(|text| {
            serde_json::from_slice::<PendingSignIn>(&BASE64.decode(text).ok()?).ok()
        });
        match pending {
            None => Err(refuse(
                "this browser has begun no sign-in at this address (it sent no valid sign-in \
                 cookie): sign in again. If the sign-in began at another address, add that \
                 address to --oidc-redirect-url",
            )),
            Some(pending) if pending.challenge.state != state => Err(refuse(
                "OIDC state mismatch: the `state` is not that of this browser's last sign-in: sign in again",
            )),
            Some(pending) if pending.until_ms <= now_ms() => {
                Err(refuse("the sign-in took too long: sign in again"))
            }
            Some(pending) => Ok(pending),
        }
    }

    async fn verify_id_token(
        &self,
        jwt: &str,
        challenge: &Challenge,
    ) -> Result<Verified<'_>, Denied> {
        let set = self.key_sets.iter().find(|set| set.issuer.name == Issuer::SSO);
        let set = set.expect("the provider is among the issuers");
        // A 503 means that the token's key may be new and is being fetched. Wait for that here: the
        // authorization code has been used up, so the browser cannot retry.
        let began = Instant::now();
        let verified = loop {
            match verify::verify(set, jwt) {
                Err(why) if why.status == 503 && began.elapsed() < KEYS_WITHIN => {}
                verified => break verified?,
            }
            tokio::time::sleep(KEYS_CHECKED_EVERY).await;
        };
        if verified.claims["nonce"] != challenge.nonce {
            return Err(refuse(
                "OIDC nonce mismatch: the `nonce` of the ID token is not that of this sign-in: sign in again",
            ));
        }
        Ok(verified)
    }

    /// Finds the caller for the claims of the ID token, completed by those from the provider's
    /// UserInfo endpoint.
    ///
    /// A failure of that endpoint fails the sign-in only if the token lacks a claim that is needed:
    /// one that a claim rule reads, or the one that names the principal.
    async fn person(
        &self,
        provider: &Provider,
        mut jwt: Verified<'_>,
        tokens: &Tokens,
    ) -> Result<Caller, Denied> {
        let info = provider.user_info(tokens, &jwt.claims["sub"]).await;
        if let Ok(info) = &info {
            claims::complete(&mut jwt.claims, info);
        }
        let all = self.credentials();
        let conditions = all.rules_of(jwt.issuer).flat_map(|(conditions, _)| conditions);
        let mut needed =
            conditions.map(|it| claims::name_in(it)).chain([&*jwt.issuer.principal_claim]);
        // Okta has `email` in the token, but says only in UserInfo whether the address is verified.
        // Without that response, an unverified address could sign in.
        let is_in_doubt = |name: &str| name == "email" && jwt.claims["email_verified"].is_null();
        if needed.any(|name| claims::find(&jwt.claims, name).is_none() || is_in_doubt(name)) {
            info?;
        }
        let caller = self.by_claims(&all, &jwt, Via::SignIn)?;
        if let Some(overage) = overage(&all, &jwt) {
            let principal = caller.principal.as_str();
            tracing::warn!(principal, "a person may have too low a role: {overage}");
        }
        Ok(caller)
    }
}

fn is_secure(challenge: &Challenge) -> bool {
    challenge.redirect_url.url().scheme() == "https"
}

fn refuse(detail: impl Into<String>) -> Denied {
    unauthenticated("sso", detail)
}
