//! The issuer of JSON web tokens: where its keys are, and how they are fetched.

use super::jwk::read_keys;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION};
use hyper::{Request, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use leasehold_util::{error_chain, file, pem, tls};
use serde::Deserialize;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 1 << 20;

/// Whose JSON web tokens are accepted.
#[derive(Debug, Clone)]
pub struct Issuer {
    /// The `iss` of a token.
    pub name: String,
    /// What its `aud` must have.
    pub audience: String,
    /// The URL or the file of the keys. Without it, the issuer's discovery document names the URL.
    pub keys: Option<String>,
    /// The authorities to trust, instead of the machine's.
    pub ca_file: Option<PathBuf>,
    /// A credential for the issuer. Kubernetes asks for one.
    pub bearer_file: Option<PathBuf>,
}

/// Kubernetes serves little more than these fields.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Issuer {
    /// Checks all that needs no network.
    pub fn check(&self) -> Result<(), String> {
        self.ca_file.as_deref().map(pem::authorities).transpose()?;
        self.bearer_file.as_deref().map(file::credential).transpose()?;
        match self.keys_file() {
            Some(path) => {
                read_keys(&file::text(path)?).map(drop).map_err(|why| file::wrong(path, why))
            }
            None => url(self.keys.as_ref().unwrap_or(&self.name)).map(drop),
        }
    }

    pub(super) fn keys_file(&self) -> Option<&Path> {
        self.keys.as_deref().filter(|keys| !keys.contains("://")).map(Path::new)
    }

    /// The text of the key set.
    pub(super) async fn fetch(&self) -> Result<String, String> {
        if let Some(keys) = &self.keys {
            return self.get(keys).await;
        }
        let at = format!("{}/.well-known/openid-configuration", self.name.trim_end_matches('/'));
        let found: Discovery = serde_json::from_str(&self.get(&at).await?).map_err(|error| {
            format!("{at} is no discovery document ({error}): name the keys with --jwt-keys")
        })?;
        if found.issuer != self.name {
            return Err(format!(
                "{at} is of the issuer {:?}: give that as --jwt-issuer",
                found.issuer
            ));
        }
        self.get(url(&found.jwks_uri).map(|_| &found.jwks_uri)?).await
    }

    async fn get(&self, place: &str) -> Result<String, String> {
        let (issuer, is_file) = (self.clone(), !place.contains("://"));
        let place_of_file = PathBuf::from(place);
        if is_file {
            return blocking(move || file::text(&place_of_file)).await;
        }
        // Both files are read each time, because they are rotated.
        let (config, bearer) = blocking(move || {
            let roots = issuer.ca_file.as_deref().map(pem::authorities).transpose()?;
            Ok((
                tls::client(roots),
                issuer.bearer_file.as_deref().map(file::credential).transpose()?,
            ))
        })
        .await?;
        let mut request =
            Request::get(url(place)?).header(ACCEPT, "application/jwk-set+json, application/json");
        if let Some(bearer) = bearer {
            request = request.header(AUTHORIZATION, format!("Bearer {bearer}"));
        }
        let client =
            Client::builder(TokioExecutor::new()).build(tls::connector(config, WITHIN, |_| {}));
        let exchange = async {
            let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
            let (head, body) =
                client.request(request).await.map_err(|error| error_chain(&error))?.into_parts();
            match head.status.as_u16() {
                200 => {}
                401 | 403 => return Err(format!("{}; check --jwt-bearer-file", head.status)),
                _ => return Err(head.status.to_string()),
            }
            let body =
                Limited::new(body, BYTES_MAX).collect().await.map_err(|error| error.to_string())?;
            Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
        };
        let answer = tokio::time::timeout(WITHIN, exchange).await;
        answer
            .unwrap_or_else(|_| Err(format!("no answer within {WITHIN:?}")))
            .map_err(|why| format!("{place}: {why}"))
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Whoever can change the keys on their way can make any token, so they need TLS.
fn url(text: &str) -> Result<Uri, String> {
    let is_local = |host: &str| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    let is_safe = |uri: &Uri| match uri.scheme_str() {
        Some("https") => true,
        Some("http") => uri.host().is_some_and(is_local),
        _ => false,
    };
    let uri = text.parse().ok().filter(is_safe);
    uri.ok_or_else(|| {
        format!("{text:?} is no https URL: name the keys' URL or file with --jwt-keys")
    })
}
