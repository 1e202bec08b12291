//! The credentials that a node knows: the replicated ones, and the admin's in its file.
//!
//! | key in the catalog | value |
//! | --- | --- |
//! | `credential/ID` | [`Stored`] as JSON |
//! | `sign-outs/ID` | how often its sessions were ended, as a decimal number |

use crate::caller::{Basis, Caller, Identity};
use leasehold_core::{Catalog, Principal, Scope};
use leasehold_node::CREDENTIAL_KEYS;
use leasehold_util::reload::Reloaded;
use leasehold_util::{file, secret};
use leasehold_wire::{Credential, CredentialKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) const SIGN_OUT_KEYS: &str = "sign-outs/";

/// A stored format: a golden test pins it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Stored {
    #[serde(flatten)]
    pub(crate) credential: Credential,
    /// Of the secret, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sha256: Option<String>,
}

/// What a caller shows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Proof {
    Secret([u8; 32]),
    Subject(CredentialKind, String),
}

impl Stored {
    pub(crate) fn proof(&self) -> Option<Proof> {
        match self.credential.kind {
            CredentialKind::Secret => secret::from_hex(self.sha256.as_ref()?).map(Proof::Secret),
            kind => Some(Proof::Subject(kind, self.credential.subject.clone()?)),
        }
    }

    fn caller(&self) -> Option<Caller> {
        let Credential { id, principal, role, scopes, read_scopes, expires_at, .. } =
            &self.credential;
        let scope = |more: &[String]| match scopes.is_empty() {
            true => Scope::default(),
            false => Scope::of(scopes.iter().chain(more).cloned()),
        };
        let identity = Identity {
            principal: Principal::parse(principal).ok()?,
            role: *role,
            scope: scope(&[]),
            read_scope: scope(read_scopes),
            basis: Basis::Stored(id.clone()),
        };
        Some(Caller { until_ms: expires_at.map(|at| at.0), ..identity.into() })
    }
}

/// The credentials in one version of the catalog.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) version: u64,
    pub(crate) by_id: BTreeMap<String, (Credential, Caller)>,
    pub(crate) by_proof: HashMap<Proof, Caller>,
    sign_outs: BTreeMap<String, u64>,
}

impl Credentials {
    /// A value that this release cannot read lets nobody in.
    pub(crate) fn read(catalog: &Catalog) -> Self {
        let mut all = Self { version: catalog.version(), ..Self::default() };
        for (key, bytes) in catalog.iter() {
            if let Some(id) = key.strip_prefix(SIGN_OUT_KEYS) {
                all.sign_outs
                    .insert(id.to_owned(), serde_json::from_slice(bytes).unwrap_or(u64::MAX));
            } else if let Some(id) = key.strip_prefix(CREDENTIAL_KEYS)
                && let Ok(stored) = serde_json::from_slice::<Stored>(bytes)
                && let Some((proof, caller)) = stored.proof().zip(stored.caller())
            {
                all.by_proof.insert(proof, caller.clone());
                all.by_id.insert(id.to_owned(), (stored.credential, caller));
            }
        }
        all
    }

    pub(crate) fn sign_outs(&self, id: &str) -> u64 {
        self.sign_outs.get(id).copied().unwrap_or(0)
    }
}

/// The secret of `--admin-credential-file`. It needs no leader, and only a change of the file revokes it.
#[derive(Debug)]
pub struct AdminCredential {
    pub(super) sha256: [u8; 32],
    pub(super) caller: Caller,
}

impl AdminCredential {
    /// Reads the file, and follows its changes.
    pub fn follow(path: PathBuf) -> Result<Arc<Reloaded<Self>>, String> {
        Reloaded::start(vec![path.clone()], move || {
            let sha256 = secret::sha256(file::secret(&path)?.as_bytes());
            // Nodes with the same secret give it the same id, and another secret ends its sessions.
            let id = format!("file-{}", secret::to_hex(&secret::sha256(&sha256)[..6]));
            let principal = Principal::parse("admin").expect("the word is a legal name");
            Ok(Self { sha256, caller: Identity::new(principal, Basis::File(id)).into() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_stays() {
        let golden = format!(
            r#"{{"id":"cred-1","principal":"proxy","role":"client","scopes":["fence-proxy/"],"read_scopes":["pay/"],"kind":"secret","created_at":"2026-05-04T03:02:01.000Z","created_by":"admin","expires_at":"2027-05-04T03:02:01.000Z","sha256":"{}"}}"#,
            "07".repeat(32)
        );
        let stored: Stored = serde_json::from_str(&golden).expect("readable");
        assert_eq!(serde_json::to_string(&stored).expect("JSON"), golden);
        assert_eq!(stored.proof(), Some(Proof::Secret([7; 32])));
        let caller = stored.caller().expect("a caller");
        assert!(caller.may_read("pay/1").is_ok() && caller.may_change("pay/1").is_err());
        assert_eq!(caller.until_ms, Some(1_809_399_721_000));
    }
}
