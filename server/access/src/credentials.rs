//! The credentials that a node knows: the replicated ones, and the admin's in its file.
//!
//! | key in the catalog | value |
//! | --- | --- |
//! | `credential/ID` | [`Stored`] as JSON |
//! | `sign-outs/ID` | how often its sessions were ended, as a decimal number |
//! | `sign-outs/people-X` | [`SignOuts`] as JSON, in 16 lists |
//! | `access/closed` | nothing: every member requires credentials while the key is there |
//! | `access/reopened` | when an admin reopened the cluster, in milliseconds |
//! | `access/first-issuer` | the `iss` of the credentials that name no issuer, as those of release 0.3.0 |

use crate::caller::{Basis, Caller, Identity};
use crate::jwt::issuer::Issuer;
use crate::tls::ClientCertificate;
use leasehold_core::{Catalog, Principal, Scope};
use leasehold_node::{AUTH_REQUIRED_KEY, CREDENTIAL_KEYS};
use leasehold_util::reload::Reloaded;
use leasehold_util::{file, secret};
use leasehold_wire::api::{Credential, CredentialKind};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

pub(crate) const SIGN_OUT_KEYS: &str = "sign-outs/";
pub(crate) const REOPENED_KEY: &str = "access/reopened";
pub(crate) const FIRST_ISSUER_KEY: &str = "access/first-issuer";

/// When each person under a rule last signed out, by [`person_keys`].
pub(crate) type SignOuts = BTreeMap<String, u64>;

/// A person's list, and the key in it. That is short, so that thousands fit into one value of the catalog.
pub(crate) fn person_keys(principal: &Principal) -> (String, String) {
    // An admin may type an address in another case.
    let hash = secret::to_hex(&secret::sha256(principal.as_str().to_lowercase().as_bytes())[..8]);
    (format!("people-{hash:.1}"), hash)
}

/// A stored format: a golden test pins it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Stored {
    #[serde(flatten)]
    pub(crate) credential: Credential,
    /// Of the secret, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sha256: Option<String>,
    /// The hash of the idempotency key of the request that created it, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<String>,
    /// Where releases up to 0.7.0 have stored `subject`, unless the issuer was the first.
    #[serde(default, skip_serializing)]
    subject_of_issuer: Option<String>,
}

/// What a caller shows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Proof {
    Secret([u8; 32]),
    Certificate(String),
    /// A JWT of this issuer.
    Subject(Option<String>, String),
    /// The issuer's URL, the rule's principal with the issuer's name, and the conditions.
    Claims(Option<String>, String, Vec<String>),
}

impl Stored {
    pub(crate) fn new(credential: Credential, sha256: Option<String>) -> Self {
        Self { credential, sha256, request: None, subject_of_issuer: None }
    }

    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut stored: Self = serde_json::from_slice(bytes).ok()?;
        if let Some(subject) = stored.subject_of_issuer.take() {
            stored.credential.subject = Some(subject);
        }
        Some(stored)
    }

    pub(crate) fn write(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text")
    }

    /// Returns whether it is for JWTs and had no issuer.
    pub(crate) fn default_issuer(&mut self, url: Option<&str>) -> bool {
        let had_none =
            self.credential.kind == CredentialKind::Jwt && self.credential.issuer.is_none();
        if had_none {
            self.credential.issuer = url.map(str::to_owned);
        }
        had_none
    }

    pub(crate) fn proof(&self) -> Option<Proof> {
        let Credential { kind, subject, principal, issuer, claims, .. } = self.credential.clone();
        match kind {
            CredentialKind::Secret => secret::from_hex(self.sha256.as_ref()?).map(Proof::Secret),
            CredentialKind::Certificate => subject.map(Proof::Certificate),
            CredentialKind::Jwt if claims.is_empty() => Some(Proof::Subject(issuer, subject?)),
            CredentialKind::Jwt => Some(Proof::Claims(issuer, principal, claims)),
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
    /// The ids of the credentials, by [`Stored::request`].
    pub(crate) by_request: HashMap<String, String>,
    /// The certificates' names, in lower case.
    by_dns_name: HashMap<String, Caller>,
    /// The JWTs that were verified, by their hash.
    pub(crate) by_jwt: RwLock<HashMap<[u8; 32], Caller>>,
    /// The ids of the rules, in the order in which they are tried.
    rules: Vec<String>,
    sign_outs: BTreeMap<String, u64>,
    pub(crate) sign_outs_of_people: BTreeMap<String, SignOuts>,
    pub(crate) requires_auth: bool,
    pub(crate) reopened_ms: Option<u64>,
    /// The issuer of a credential that names none.
    pub(crate) first_issuer: Option<String>,
    /// Such a credential exists, and its issuer is not on record yet.
    pub(crate) needs_first_issuer: bool,
    has_warned: OnceLock<()>,
}

impl Credentials {
    /// A value that this release cannot read lets nobody in. `jwt_issuer` is the URL of `--jwt-issuer`.
    pub(crate) fn read(catalog: &Catalog, jwt_issuer: Option<&str>) -> Self {
        let text = |key| catalog.get(key).and_then(|bytes| str::from_utf8(bytes).ok());
        let mut all = Self {
            version: catalog.version(),
            requires_auth: catalog.get(AUTH_REQUIRED_KEY).is_some(),
            reopened_ms: text(REOPENED_KEY).and_then(|it| it.parse().ok()),
            first_issuer: text(FIRST_ISSUER_KEY).or(jwt_issuer).map(str::to_owned),
            ..Self::default()
        };
        for (key, bytes) in catalog.iter() {
            if let Some(id) = key.strip_prefix(SIGN_OUT_KEYS) {
                all.add_sign_outs(id.to_owned(), bytes);
            } else if key.starts_with(CREDENTIAL_KEYS)
                && let Some(mut stored) = Stored::read(bytes)
            {
                if stored.default_issuer(all.first_issuer.as_deref()) {
                    all.needs_first_issuer = text(FIRST_ISSUER_KEY).is_none();
                }
                all.add(stored);
            }
        }
        all.rules.sort_by_cached_key(|id| {
            let (rule, _) = &all.by_id[id];
            (Reverse((rule.role, rule.scopes.is_empty(), rule.claims.len())), rule.created_at)
        });
        all
    }

    pub(crate) fn add(&mut self, stored: Stored) {
        let Some((proof, caller)) = stored.proof().zip(stored.caller()) else { return };
        let id = stored.credential.id.clone();
        match &proof {
            Proof::Claims(..) => self.rules.push(id.clone()),
            Proof::Certificate(name) => {
                self.by_dns_name.insert(name.to_ascii_lowercase(), caller.clone());
            }
            _ => {}
        }
        self.by_proof.insert(proof, caller.clone());
        self.by_request.extend(stored.request.map(|request| (request, id.clone())));
        self.by_id.insert(id, (stored.credential, caller));
    }

    fn add_sign_outs(&mut self, id: String, bytes: &[u8]) {
        if let Ok(people) = serde_json::from_slice(bytes) {
            self.sign_outs_of_people.insert(id, people);
        } else {
            self.sign_outs.insert(id, serde_json::from_slice(bytes).unwrap_or(u64::MAX));
        }
    }

    /// The conditions of each rule, and whom it makes of a caller. The name counts too, because one
    /// provider may be configured for people and for services.
    pub(crate) fn rules_of(&self, issuer: &Issuer) -> impl Iterator<Item = (&[String], &Caller)> {
        let rules = self.rules.iter().map(|id| &self.by_id[id]);
        let own = rules.filter(move |(rule, _)| {
            rule.issuer.as_ref() == Some(&issuer.url)
                && rule.principal.strip_suffix(":*") == Some(&issuer.name)
        });
        own.map(|(rule, caller)| (rule.claims.as_slice(), caller))
    }

    /// The credential of the first name that has one. An exact match comes before a DNS name in another case.
    pub(crate) fn of_certificate(&self, certificate: &ClientCertificate) -> Option<&Caller> {
        let ClientCertificate { names, dns_names, .. } = certificate;
        let exact =
            names.iter().filter_map(|name| self.by_proof.get(&Proof::Certificate(name.clone())));
        let folded =
            dns_names.iter().filter_map(|name| self.by_dns_name.get(&name.to_ascii_lowercase()));
        let mut found = exact.chain(folded);
        let first = found.next()?;
        if let Some(other) = found.find(|it| it.credential() != first.credential())
            && self.has_warned.set(()).is_ok()
        {
            let (used, ignored) = (first.credential(), other.credential());
            tracing::warn!(
                ?names,
                used,
                ignored,
                "a client certificate is ambiguous: its names match two credentials"
            );
        }
        Some(first)
    }

    /// A number that rises whenever the caller signs out.
    pub(crate) fn sign_outs(&self, caller: &Caller) -> u64 {
        let id = caller.credential().unwrap_or_default();
        if !self.is_rule(id) {
            return self.sign_outs.get(id).copied().unwrap_or(0);
        }
        let (list, person) = person_keys(&caller.principal);
        self.sign_outs_of_people.get(&list).and_then(|it| it.get(&person)).copied().unwrap_or(0)
    }

    pub(crate) fn is_rule(&self, id: &str) -> bool {
        self.by_id.get(id).is_some_and(|(credential, _)| !credential.claims.is_empty())
    }
}

/// The secret of `--admin-credential-file`. It needs no leader, and only a change of the file revokes it.
#[derive(Debug)]
pub struct AdminCredential {
    pub(crate) sha256: [u8; 32],
    pub(crate) caller: Caller,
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

    #[test]
    fn a_subject_that_an_earlier_release_stored_apart_is_read() {
        let golden = r#"{"id":"cred-1","principal":"ci:job","role":"client","scopes":[],"read_scopes":[],"kind":"jwt","created_at":"2026-05-04T03:02:01.000Z","created_by":"admin","issuer":"ci","subject_of_issuer":"job"}"#;
        let stored = Stored::read(golden.as_bytes()).expect("readable");
        assert_eq!(stored.proof(), Some(Proof::Subject(Some("ci".into()), "job".into())));
        let rewritten = Stored::read(&stored.write()).expect("readable");
        assert_eq!(rewritten.proof(), stored.proof());
    }
}
