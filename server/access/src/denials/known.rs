//! Tells whose credential has failed, so that the journal can name that job. It lets nobody in.

use crate::Access;
use crate::caller::Identity;
use crate::credentials::{Credentials, Proof};
use crate::tls::Channel;
use leasehold_util::secret;
use leasehold_wire::api::Problem;
use std::collections::HashMap;
use std::sync::Arc;

/// Far more than are revoked before a forgotten job is noticed.
const REVOKED_MAX: usize = 1_024;

/// The credentials that this process has seen revoked, each with the catalog's version at that time.
#[derive(Debug, Default)]
pub(crate) struct Revoked(HashMap<Proof, (u64, Arc<Identity>)>);

impl Revoked {
    /// Adds those of `before` that are gone `now`, and forgets the oldest.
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
    /// Finds whom a secret, a certificate or a remembered JWT stands for, or stood for before it
    /// expired or was revoked.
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
    /// Words its denial for others: they learn its principal, and not its scope.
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
