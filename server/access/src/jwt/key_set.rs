//! The last known keys of one issuer. A copy in the data directory carries them over a restart.

use crate::caller::Denied;
use crate::jwt::fetch::blocking;
use crate::jwt::issuer::Issuer;
use crate::jwt::jwk::{Key, read_keys};
use leasehold_convert::ApiError;
use leasehold_util::{file, secret};
use leasehold_wire::api::{Concern, Severity};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::sync::Notify;

/// How long a key that the issuer has withdrawn stays in use.
const FETCH_EVERY: Duration = Duration::from_secs(60);
/// Neither a failure nor a stranger's key id makes a node ask more often.
const FETCH_PAUSE: Duration = Duration::from_secs(2);
/// Strangers can name any key id. Forgetting one only delays its 401.
const MISSED_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct KeySet {
    pub(crate) issuer: Issuer,
    copy: Option<PathBuf>,
    known: RwLock<Known>,
    fetch_now: Notify,
}

#[derive(Debug, Default)]
struct Known {
    text: String,
    keys: Arc<[Key]>,
    /// When the last successful fetch began.
    fetched_at: Option<Instant>,
    /// When each unknown key was first asked for.
    missed: HashMap<[u8; 32], Instant>,
    failure: Option<String>,
}

impl KeySet {
    pub(crate) fn open(issuer: Issuer, data_dir: Option<&Path>) -> Self {
        let source = format!("{} {}", issuer.url, issuer.keys.as_deref().unwrap_or_default());
        let name = format!(
            "jwt-keys-{}-{:.16}.json",
            issuer.name,
            secret::to_hex(&secret::sha256(source.as_bytes()))
        );
        let copy = data_dir.filter(|_| issuer.keys_file().is_none()).map(|dir| dir.join(name));
        let stored = issuer.keys_file().or(copy.as_deref());
        let text = stored.and_then(|path| file::text(path).ok()).unwrap_or_default();
        let keys = read_keys(&issuer.url, &text).unwrap_or_default().into();
        let known = RwLock::new(Known { text, keys, ..Known::default() });
        Self { issuer, copy, known, fetch_now: Notify::new() }
    }

    pub(crate) fn keys(&self) -> Arc<[Key]> {
        Arc::clone(&self.known.read().keys)
    }

    pub(crate) fn has(&self, fingerprint: &[u8; 32]) -> bool {
        self.known.read().keys.iter().any(|key| key.fingerprint == *fingerprint)
    }

    /// A key that was not among `searched` may be new. So the answer is a 503 until the issuer was
    /// asked after that key first came up.
    pub(crate) fn confirm_missing(
        &self,
        searched: &Arc<[Key]>,
        key: [u8; 32],
    ) -> Result<(), Denied> {
        self.fetch_now.notify_one();
        let mut known = self.known.write();
        if known.missed.len() >= MISSED_MAX {
            known.missed.clear();
        }
        let first_missed = *known.missed.entry(key).or_insert_with(Instant::now);
        if known.fetched_at > Some(first_missed) && Arc::ptr_eq(searched, &known.keys) {
            return Ok(());
        }
        Err(ApiError::not_ready(&format!("the signing keys of the JWT issuer {}", self.issuer.url))
            .problem)
    }

    /// Follows the issuer's keys. It never returns.
    pub(crate) async fn follow(&self) {
        let mut saved = self.known.read().text.clone();
        loop {
            let failure = self.refresh(&mut saved).await.err();
            let is_soon = failure.is_some() || self.issuer.keys_file().is_some();
            let before = std::mem::replace(&mut self.known.write().failure, failure.clone());
            if failure.is_some() && failure != before {
                tracing::warn!(
                    issuer = self.issuer.url,
                    why = failure,
                    "the keys of a JWT issuer cannot be fetched"
                );
            }
            tokio::time::sleep(FETCH_PAUSE).await;
            if !is_soon {
                let _ = tokio::time::timeout(FETCH_EVERY, self.fetch_now.notified()).await;
            }
        }
    }

    /// Any readable set replaces the old one, also an empty set.
    async fn refresh(&self, saved: &mut String) -> Result<(), String> {
        let began = Instant::now();
        let text = self.issuer.fetch_keys().await?;
        let keys = read_keys(&self.issuer.url, &text)?;
        if let Some(path) = self.copy.clone().filter(|_| *saved != text) {
            let content = text.clone();
            match blocking(move || save(&path, &content).map_err(|it| file::wrong(&path, it))).await
            {
                Ok(()) => saved.clone_from(&text),
                Err(why) => {
                    saved.clear();
                    tracing::warn!(
                        why,
                        "the keys of a JWT issuer could not be saved for the next start"
                    );
                }
            }
        }
        let mut known = self.known.write();
        known.fetched_at = Some(began);
        if known.text != text {
            tracing::info!(
                issuer = self.issuer.url,
                keys = keys.len(),
                "the keys of a JWT issuer are loaded"
            );
            known.keys = keys.into();
            known.text = text;
        }
        Ok(())
    }

    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let (known, url) = (self.known.read(), &self.issuer.url);
        let (severity, message) = match (&known.failure, known.keys.is_empty()) {
            (Some(why), false) => (
                Severity::Warning,
                format!(
                    "The signing keys of the JWT issuer {url} cannot be fetched; the last ones \
                     stay in use. {why}."
                ),
            ),
            (Some(why), true) => (
                Severity::Critical,
                format!(
                    "This node has no key of the issuer {url}, so none of its JWTs is accepted. \
                     {why}."
                ),
            ),
            (None, true) if known.fetched_at.is_some() => (
                Severity::Critical,
                format!(
                    "The issuer {url} publishes no usable key, so none of its JWTs is accepted."
                ),
            ),
            (None, _) => return None,
        };
        Some(Concern::new(severity, "issuer_unreachable", message, 1, 0))
    }
}

fn save(path: &Path, text: &str) -> io::Result<()> {
    let draft = path.with_extension("new");
    let replace = || {
        fs::write(&draft, text)?;
        fs::File::open(&draft)?.sync_all()?;
        fs::rename(&draft, path)
    };
    // The old copy would bring a withdrawn key back.
    replace().inspect_err(|_| drop(fs::remove_file(path)))?;
    path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
}
