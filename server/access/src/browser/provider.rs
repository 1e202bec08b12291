//! Talks to the OpenID Connect (OIDC) provider for single sign-on, in the authorization code flow
//! with PKCE.
//!
//! `Provider::authorize` builds the URL at which the person logs in. The provider then sends the
//! browser back with a code, which `Provider::exchange` trades for an ID token. The provider's
//! endpoints come from its discovery document.
//!
//! The crate `oauth2` implements the protocol. The crate `openidconnect` is not used, because it
//! would add a second cryptography library beside `ring`.

use crate::caller::{Denied, quoted, unauthenticated};
use crate::jwt::fetch::{self, blocking, https_url};
use crate::jwt::issuer::{Discovery, Issuer};
use leasehold_util::file;
use leasehold_wire::api::{Code, Problem};
use oauth2::basic::{
    BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse,
    BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AccessToken, AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError, Scope,
    StandardRevocableToken, TokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long the discovery document, or the failure to fetch it, is cached. The time is short, so
/// that an outage of the provider is reported before a browser is redirected there. The cache
/// limits how often unauthenticated visitors can make this node contact the provider.
const DISCOVERY_KEPT: Duration = Duration::from_secs(2);

/// The settings of single sign-on.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Oidc {
    /// The provider, as an issuer of ID tokens. Its `audience` is the dashboard's client id.
    pub issuer: Issuer,
    /// The file with the client secret, or `None` for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The URLs of the callback page. If there are none, the URL is derived from each request.
    pub redirect_urls: Vec<String>,
    /// The OAuth scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
}

impl Oidc {
    /// The page that the provider sends the browser back to.
    pub(crate) const CALLBACK: &str = "sign-in-callback";

    /// The settings of a public client (one without a secret) that requests only the scope
    /// `openid`.
    #[must_use]
    pub fn new(issuer: Issuer) -> Self {
        Self { issuer, client_secret_file: None, redirect_urls: Vec::new(), scopes: Vec::new() }
    }

    /// Checks that a redirect URL leads to the callback page.
    pub fn check_redirect_url(text: &str) -> Result<(), String> {
        let is_right = RedirectUrl::new(text.to_owned()).is_ok_and(|it| {
            let url = it.url();
            let ends_right = url.path().ends_with(&format!("/{}", Self::CALLBACK));
            ends_right
                && url.query().or(url.fragment()).is_none()
                && matches!(url.scheme(), "http" | "https")
        });
        let example = format!("https://locks.example/ui/{}", Self::CALLBACK);
        is_right.then_some(()).ok_or_else(|| {
            format!("{text:?} is not the URL of the dashboard's callback page, like {example}")
        })
    }
}

/// The values that tie the provider's response to the sign-in that one browser has begun.
#[derive(Serialize, Deserialize)]
pub(crate) struct Challenge {
    /// A random value that the provider returns with the code. It prevents cross-site request
    /// forgery.
    pub(crate) state: String,
    /// A random value that the ID token must contain. It prevents the replay of another sign-in's
    /// token.
    pub(crate) nonce: String,
    /// The PKCE code verifier, without which the provider does not accept the code.
    verifier: String,
    pub(crate) redirect_url: RedirectUrl,
}

/// The only fields that are read from the token endpoint's response. Some providers send the other
/// fields in forms that the standard does not allow, as Entra ID does with `expires_in`, and
/// parsing those would fail the sign-in.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Tokens {
    pub(crate) id_token: String,
    access_token: AccessToken,
}

impl TokenResponse for Tokens {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access_token
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        None
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

type Client = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

pub(crate) struct Provider {
    pub(crate) settings: Oidc,
    /// The result of the last fetch of the discovery document, and its time.
    discovered: tokio::sync::Mutex<Option<(Instant, Result<Discovery, String>)>>,
}

impl Provider {
    pub(crate) fn new(settings: Oidc) -> Self {
        Self { settings, discovered: None.into() }
    }

    /// Begins a sign-in. Returns the provider's URL to which the browser must be redirected, and
    /// the challenge that is needed to finish the sign-in.
    pub(crate) async fn authorize(
        &self,
        redirect_url: RedirectUrl,
    ) -> Result<(String, Challenge), Denied> {
        let endpoint = endpoint(self.discovery().await?.authorization_endpoint)?;
        let client =
            self.client(&redirect_url).set_auth_uri(AuthUrl::new(endpoint).map_err(unusable)?);
        let (pkce, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        let further = self.settings.scopes.iter().filter(|scope| *scope != "openid");
        let (url, state) = client
            .authorize_url(CsrfToken::new_random)
            .add_scope(Scope::new("openid".to_owned()))
            .add_scopes(further.cloned().map(Scope::new))
            .add_extra_param("nonce", &nonce)
            .set_pkce_challenge(pkce)
            .url();
        let challenge = Challenge {
            state: state.into_secret(),
            nonce,
            verifier: verifier.into_secret(),
            redirect_url,
        };
        Ok((url.into(), challenge))
    }

    /// Trades the authorization code for tokens at the provider's token endpoint.
    pub(crate) async fn exchange(
        &self,
        code: &str,
        challenge: &Challenge,
    ) -> Result<Tokens, Denied> {
        let discovery = self.discovery().await?;
        let endpoint = TokenUrl::new(endpoint(discovery.token_endpoint)?).map_err(unusable)?;
        let mut client = self.client(&challenge.redirect_url).set_token_uri(endpoint);
        if let Some(path) = self.settings.client_secret_file.clone() {
            let secret = blocking(move || file::credential(&path)).await.map_err(unusable)?;
            client = client.set_client_secret(ClientSecret::new(secret));
        }
        let methods = discovery.token_endpoint_auth_methods_supported;
        if methods.is_some_and(|all| !all.iter().any(|it| it == "client_secret_basic")) {
            client = client.set_auth_type(AuthType::RequestBody);
        }
        let send = |request| async {
            fetch::send(self.settings.issuer.ca_file.clone(), request)
                .await
                .map_err(io::Error::other)
        };
        client
            .exchange_code(AuthorizationCode::new(code.to_owned()))
            .set_pkce_verifier(PkceCodeVerifier::new(challenge.verifier.clone()))
            .request_async(&send)
            .await
            .map_err(explain)
    }

    /// Fetches the person's claims from the UserInfo endpoint, because many providers leave groups
    /// and names out of the ID token. The result is empty if the provider has no such endpoint.
    pub(crate) async fn user_info(
        &self,
        tokens: &Tokens,
        subject: &Value,
    ) -> Result<Map<String, Value>, Denied> {
        let Some(url) = self.discovery().await?.userinfo_endpoint else { return Ok(Map::new()) };
        let ca_file = self.settings.issuer.ca_file.clone();
        let text = fetch::get(ca_file, &url, Some(tokens.access_token.secret()))
            .await
            .map_err(unusable)?;
        let info: Map<String, Value> = serde_json::from_str(&text)
            .map_err(|_| unusable(format!("{url} did not return a JSON object")))?;
        if info.get("sub") != Some(subject) {
            return Err(unusable(format!("{url} did not return the `sub` of the ID token")));
        }
        Ok(info)
    }

    fn client(&self, redirect_url: &RedirectUrl) -> Client {
        Client::new(ClientId::new(self.settings.issuer.audience.clone()))
            .set_redirect_uri(redirect_url.clone())
    }

    async fn discovery(&self) -> Result<Discovery, Denied> {
        let mut kept = self.discovered.lock().await;
        if let Some((_, found)) = kept.as_ref().filter(|(at, _)| at.elapsed() < DISCOVERY_KEPT) {
            return found.clone().map_err(unusable);
        }
        let found = self.settings.issuer.discover().await;
        *kept = Some((Instant::now(), found.clone()));
        found.map_err(unusable)
    }
}

/// Checks that the discovery document has named an endpoint, and that it is safe to use.
fn endpoint(url: Option<String>) -> Result<String, Denied> {
    let url =
        url.ok_or_else(|| unusable("its OIDC discovery document has no endpoints for signing in"))?;
    https_url(&url).map(|_| url).map_err(unusable)
}

/// Turns a failure at the token endpoint into an error that can be shown to the person.
fn explain(error: RequestTokenError<io::Error, BasicErrorResponse>) -> Denied {
    let refusal = match error {
        RequestTokenError::ServerResponse(refusal) => refusal,
        RequestTokenError::Request(error) => return unusable(error),
        RequestTokenError::Parse(error, _) => {
            // Only the parser's message for a missing field is passed on. Its other messages quote
            // the value, which may be a token.
            let why = error.inner().to_string();
            let why = match error.path().to_string() {
                _ if why.starts_with("missing field") => why,
                root if root == "." => "it is no JSON object".to_owned(),
                field => format!("{} has the wrong type", quoted(&field)),
            };
            return unusable(format!("the answer of its token endpoint cannot be read ({why})"));
        }
        RequestTokenError::Other(why) => return unusable(quoted(&why)),
    };
    let cure = match refusal.error() {
        BasicErrorResponseType::InvalidGrant => {
            "The authorization code may have expired or been used: sign in again"
        }
        _ => "Check --oidc-client-id and --oidc-client-secret-file",
    };
    let why = quoted(&refusal.to_string());
    unauthenticated(
        "sso",
        format!("the identity provider refuses the authorization code with {why}. {cure}"),
    )
}

/// The 503 for a provider that cannot be reached, or whose response cannot be used.
pub(crate) fn unusable(why: impl std::fmt::Display) -> Denied {
    let cure = "Try again, or sign in with a secret";
    let detail = format!("the identity provider of --oidc-issuer cannot be used: {why}. {cure}");
    Box::new(Problem::new(503, Code::NotReady, detail))
}
