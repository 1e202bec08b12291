//! Caches the signing keys of one JWT issuer, and refreshes them in the background.
//!
//! A request never fetches keys itself. If it needs a key that is not in the cache, it wakes the
//! background task and gets a 503, so that its client retries. Only when a later fetch has not
//! brought the key either is the request refused for good.
//!
//! While the issuer is down, the last keys stay in use. They are also saved in the data directory,
//! so that a node that restarts during such an outage still accepts JWTs.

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

/// How often the keys are fetched. A key that the issuer has withdrawn stays in use for about this
/// long.
const FETCH_EVERY: Duration = Duration::from_secs(60);
/// The shortest time between two fetches, so that neither failures nor JWTs with invented key ids
/// make the node flood the issuer.
const FETCH_PAUSE: Duration = Duration::from_secs(2);
/// The limit on `Known::missed`, which anybody can fill by inventing key ids. At the limit the map
/// is emptied, which only delays the 401 for those ids by one more fetch.
const MISSED_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct KeySet {
    pub(crate) issuer: Issuer,
    /// The file in the data directory in which the keys are saved. It is `None` if the keys come
    /// from a local file anyway.
    copy: Option<PathBuf>,
    known: RwLock<Known>,
    /// Wakes the background task before its next regular fetch.
    fetch_now: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// The key set as it was fetched, to tell whether it has changed.
    text: String,
    keys: Arc<[Key]>,
    /// When the last successful fetch began.
    fetched_at: Option<Instant>,
    /// When a request first needed each key that was not in the cache.
    missed: HashMap<[u8; 32], Instant>,
    /// Why the last fetch failed, or `None` if it succeeded.
    failure: Option<String>,
}

impl KeySet {
    /// Starts with the keys in the issuer's local file or in the saved copy, if there are any.
    pub(crate) fn open(issuer: Issuer, data_dir: Option<&Path>) -> Self {
        // The file's name has a hash of the keys' source. So after the settings change, the keys of
        // the previous source are not loaded.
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

    /// Decides whether a key that was not found in `searched` really does not exist. `key` is any
    /// hash that identifies the key.
    ///
    /// The issuer may have added the key since the last fetch. So this asks for a new fetch, and
    /// fails with a 503 until a fetch that began after the first request for this key has
    /// succeeded. It also fails if the cache has changed since the caller took `searched` from it.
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

    /// Fetches the keys again and again, and never returns. After a failure, and always for a local
    /// file, it waits only for `FETCH_PAUSE`.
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

    /// Fetches the keys once. `saved` is the text of the copy on disk.
    ///
    /// Any valid key set replaces the cached one, even an empty set, so that an issuer can withdraw
    /// all its keys.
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

    /// The problem to show to an operator, if the keys cannot be fetched or none is usable.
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

/// Replaces the file at `path` atomically and durably.
fn save(path: &Path, text: &str) -> io::Result<()> {
    let draft = path.with_extension("new");
    let replace = || {
        fs::write(&draft, text)?;
        fs::File::open(&draft)?.sync_all()?;
        fs::rename(&draft, path)
    };
    // If that fails, delete the old copy, which would bring back a withdrawn key after a restart.
    replace().inspect_err(|_| drop(fs::remove_file(path)))?;
    path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
}
