//! The settings of an issuer of JWTs, and the code that fetches its signing keys.
//!
//! The keys form a JSON Web Key Set (JWKS). It comes from the file or URL that the operator has
//! configured, or else from the URL in the issuer's OIDC discovery document. Some issuers, such as
//! Kubernetes, want a bearer token for these requests. That token is sent only to origins that the
//! operator has configured, so that a discovery document cannot direct it to another server.

use crate::jwt::fetch::{self, blocking, https_url};
use crate::jwt::jwk::read_keys;
use hyper::Uri;
use leasehold_util::{file, pem};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// An issuer whose JWTs are accepted. It is also the format of an `[[issuer]]` table in
/// `--jwt-issuers-file`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Issuer {
    /// A short name, by which `credential create --issuer` refers to the issuer. It is also the
    /// prefix of its callers' principals.
    pub name: String,
    /// The value that the `iss` claim of a JWT must have.
    pub url: String,
    /// The value that the `aud` claim of a JWT must contain.
    #[serde(default = "default_audience")]
    pub audience: String,
    /// The claim that names the caller when a JWT matches a claim rule (a credential for many
    /// JWTs).
    #[serde(default = "default_principal_claim")]
    pub principal_claim: String,
    /// The URL or the file of the keys. Without it, the discovery document names the URL.
    pub keys: Option<String>,
    /// The CAs to trust, instead of the machine's.
    pub ca_file: Option<PathBuf>,
    /// A file with the bearer token for fetching the keys, which Kubernetes requires. The token is
    /// sent to the origin of `keys` if that is set, and otherwise to the origin of `url`.
    pub bearer_file: Option<PathBuf>,
}

fn default_audience() -> String {
    "leasehold".to_owned()
}

fn default_principal_claim() -> String {
    "sub".to_owned()
}

/// The fields that are read from an OIDC discovery document. The optional ones are needed only for
/// single sign-on, and Kubernetes and CI services do not have them.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Discovery {
    issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Issuer {
    /// The name of the issuer that `--jwt-issuer` sets up.
    pub const JWT: &str = "jwt";
    /// The name of the issuer that `--oidc-issuer` sets up: the provider for single sign-on.
    pub const SSO: &str = "sso";

    /// An issuer with the default settings.
    #[must_use]
    pub fn new(name: &str, url: String) -> Self {
        Self {
            name: name.to_owned(),
            url,
            audience: default_audience(),
            principal_claim: default_principal_claim(),
            keys: None,
            ca_file: None,
            bearer_file: None,
        }
    }

    /// Checks the issuer's files and the form of its URL, without using the network.
    pub fn check(&self) -> Result<(), String> {
        self.ca_file.as_deref().map(pem::ca_certificates).transpose()?;
        self.bearer_file.as_deref().map(file::credential).transpose()?;
        let Some(path) = self.keys_file() else {
            return https_url(self.keys.as_ref().unwrap_or(&self.url)).map(drop);
        };
        let keys =
            read_keys(&self.url, &file::text(path)?).map_err(|why| file::wrong(path, why))?;
        if keys.is_empty() {
            return Err(file::wrong(path, "the JWKS has no signing key"));
        }
        Ok(())
    }

    /// The flag, or the key in the issuers file, that sets `field` for this issuer. Error messages
    /// use it to tell the operator what to change.
    pub(crate) fn setting(&self, field: &str) -> String {
        match (self.name.as_str(), field) {
            (Self::JWT, "url") => "--jwt-issuer".to_owned(),
            (Self::SSO, "url") => "--oidc-issuer".to_owned(),
            (Self::SSO, "audience") => "--oidc-client-id".to_owned(),
            (Self::JWT, _) => format!("--jwt-{}", field.replace('_', "-")),
            (Self::SSO, _) => format!("--oidc-{}", field.replace('_', "-")),
            (name, "url") => format!("the issuer {name}"),
            (name, _) => format!("`{field}` of the issuer {name}"),
        }
    }

    /// The values that are accepted as the `iss` claim. Google documents two forms, with and
    /// without the scheme. For every other issuer, both elements are its URL.
    pub(crate) fn spellings(&self) -> [&str; 2] {
        match self.url.as_str() {
            google @ "https://accounts.google.com" => [google, "accounts.google.com"],
            url => [url; 2],
        }
    }

    /// The path in `keys`, unless that is a URL or is not set.
    pub(crate) fn keys_file(&self) -> Option<&Path> {
        self.keys.as_deref().filter(|keys| !keys.contains("://")).map(Path::new)
    }

    /// Reads or downloads the key set, and returns it unparsed.
    pub(crate) async fn fetch_keys(&self) -> Result<String, String> {
        if let Some(path) = self.keys_file().map(Path::to_owned) {
            return blocking(move || file::text(&path)).await;
        }
        if let Some(keys) = &self.keys {
            return self.get_configured(keys).await;
        }
        let named = self.discover().await?.jwks_uri;
        let (theirs, ours) = (https_url(&named)?, https_url(&self.url)?);
        if origin(&theirs) == origin(&ours) {
            return self.get_configured(&named).await;
        }
        match fetch::get(self.ca_file.clone(), &named, None).await {
            // The discovery document of Kubernetes names the API server by another address, which
            // must not get the bearer token. If that address fails without the token, try the same
            // path at the configured origin.
            Err(why) if self.bearer_file.is_some() => {
                let same_path = format!("{}{}", origin(&ours), theirs.path());
                self.get_configured(&same_path).await.map_err(|_| {
                    format!(
                        "{why}; the node's credential for the issuer is sent to that URL only if \
                         {} names it",
                        self.setting("keys")
                    )
                })
            }
            fetched => fetched,
        }
    }

    /// Fetches the discovery document, and checks that it belongs to this issuer.
    pub(crate) async fn discover(&self) -> Result<Discovery, String> {
        let at = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let setting = self.setting("url");
        let found: Discovery =
            serde_json::from_str(&self.get_configured(&at).await?).map_err(|error| {
                format!("{at} is not an OIDC discovery document ({error}): check {setting}")
            })?;
        if found.issuer == self.url {
            return Ok(found);
        }
        let cure = match found.issuer.as_str() {
            many if many.contains("{tenantid}") => {
                format!(
                    "give your own tenant's, https://login.microsoftonline.com/TENANT_ID/v2.0, as {setting}"
                )
            }
            // This is the issuer of Entra ID's v1.0 tokens, which differ from what its manual
            // describes. So advise the v2.0 endpoint instead of the issuer that was found.
            first if first.starts_with("https://sts.windows.net/") => {
                format!("give {}/v2.0 as {setting}", self.url.trim_end_matches('/'))
            }
            _ => format!("give that as {setting}"),
        };
        let mut why = format!(
            "the OIDC discovery document {at} belongs to the issuer {:?}: {cure}",
            found.issuer
        );
        if self.bearer_file.is_some() {
            let keys = self.setting("keys");
            why += &format!(", and for Kubernetes {}/openid/v1/jwks as {keys}", self.url);
        }
        Err(why)
    }

    /// Fetches `url` with the bearer token, if there is one. The URL must have an origin that the
    /// operator has configured.
    async fn get_configured(&self, url: &str) -> Result<String, String> {
        // The file is read for each request, because the token in it is rotated.
        let path = self.bearer_file.clone();
        let bearer = blocking(move || path.as_deref().map(file::credential).transpose()).await?;
        fetch::get(self.ca_file.clone(), url, bearer.as_deref()).await
    }
}

fn origin(url: &Uri) -> String {
    let authority = url.authority().map_or("", |it| it.as_str());
    format!("{}://{authority}", url.scheme_str().unwrap_or_default())
}
