//! Finds out whose request was denied, so that the journal (the dashboard's record of recent
//! events) can name a job that still uses an expired or revoked credential.
//!
//! A revoked credential is gone from the replicated state, so the node remembers the latest ones in
//! memory. Nothing in this file grants access.

use crate::Access;
use crate::caller::Identity;
use crate::credentials::{Credentials, Proof};
use crate::tls::Channel;
use leasehold_util::secret;
use leasehold_wire::api::Problem;
use std::collections::HashMap;
use std::sync::Arc;

/// How many revoked credentials are remembered. It is far more than are revoked before somebody
/// notices a job that still uses one.
const REVOKED_MAX: usize = 1_024;

/// The credentials whose revocation this process has seen, by the secret or name that proved them.
/// Each has the version of the catalog (the replicated map that stores the credentials) in which it
/// was first missing, so that the oldest can be evicted.
#[derive(Debug, Default)]
pub(crate) struct Revoked(HashMap<Proof, (u64, Arc<Identity>)>);

impl Revoked {
    /// Adds the credentials that are in `before` but not in `now`, and evicts the oldest entries
    /// beyond `REVOKED_MAX`.
    pub(crate) fn update(&mut self, before: &Credentials, now: &Credentials) {
        for (proof, caller) in &before.by_proof {
            if !now.by_proof.contains_key(proof) {
                self.0.insert(proof.clone(), (now.version, Arc::clone(&caller.identity)));
            }
        }
        while self.0.len() > REVOKED_MAX {
            let oldest = self.0.values().map(|(version, _)| *version).min();
            self.0.retain(|_, (version, _)| Some(*version) != oldest);
        }
    }

    fn get(&self, proof: &Proof) -> Option<Arc<Identity>> {
        self.0.get(proof).map(|(_, identity)| Arc::clone(identity))
    }
}

impl Access {
    /// Finds the identity behind a secret, a certificate or a cached JWT, even if its credential
    /// has expired or was revoked. Use the result only to report a denial, and never to permit a
    /// request.
    pub fn recognize(&self, bearer: Option<&str>, channel: &Channel) -> Option<Arc<Identity>> {
        let all = self.credentials();
        let Some(bearer) = bearer else {
            let certificate = channel.certificate.as_ref()?;
            let stored = all.of_certificate(certificate).map(|it| Arc::clone(&it.identity));
            let mut proofs = certificate.names.iter().cloned().map(Proof::Certificate);
            return stored.or_else(|| proofs.find_map(|proof| self.revoked.read().get(&proof)));
        };
        let hash = secret::sha256(bearer.as_bytes());
        let proof = Proof::Secret(hash);
        let stored = all.by_proof.get(&proof).cloned();
        let caller = stored.or_else(|| all.by_jwt.read().get(&hash).cloned());
        caller.map(|caller| caller.identity).or_else(|| self.revoked.read().get(&proof))
    }
}

impl Identity {
    /// Describes a denial of this identity for the readers of the journal. Unlike the response to
    /// the caller, the text does not reveal the caller's scope, which is the set of resources that
    /// it may use.
    pub fn explain(&self, denial: &Problem<'_>) -> String {
        let principal = &self.principal;
        match denial.reason.as_deref() {
            Some("unknown") => format!("the credential of `{principal}` is revoked"),
            Some("expired") => format!("the credential of `{principal}` has expired"),
            Some("scope") => format!("the request is outside of the scope of `{principal}`"),
            Some("role") => format!("`{principal}` has only the role {}", self.role),
            _ => format!("`{principal}` was refused: {}", denial.detail),
        }
    }
}
