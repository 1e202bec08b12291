//! `/v1/credentials`, `/v1/whoami` and `/v1/access`: who may do what, and who was refused.
//!
//! A *credential* is a secret, a JWT or a client certificate. It proves a *principal*, the identity
//! that owns locks. Its *role* says what the caller may do, and its *scopes* say on which
//! resources.

use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

words! {
    /// The permission level of a caller. Each role includes the ones before it.
    #[derive(Default)]
    Role {
        /// A role that reads locks and their history.
        #[default]
        Viewer = "viewer",
        /// A role that acquires, renews and releases locks.
        Client = "client",
        /// A role that ends the grants of others, and binds policies.
        Operator = "operator",
        /// A role that changes credentials, policies, domains and members.
        Admin = "admin",
    }
}

words! {
    /// The authentication mode of a node.
    #[derive(Default)]
    AuthMode {
        /// Authentication is off: every request is allowed, and credentials are ignored.
        #[default]
        Off = "off",
        /// Credentials are checked, and a caller without one may do everything but manage
        /// credentials.
        Transitional = "transitional",
        /// A caller without a credential may do nothing.
        Required = "required",
    }
}

words! {
    /// The authentication method of a credential.
    #[derive(Default)]
    CredentialKind {
        /// A secret, sent as a bearer token.
        #[default]
        Secret = "secret",
        /// A JWT from a configured issuer that matches the credential's `subject` or `claims`.
        Jwt = "jwt",
        /// A client certificate with the `subject` as a DNS or URI name, or else as its common
        /// name.
        Certificate = "certificate",
    }
}

/// A request to create or replace a credential. The response has a new secret unless `jwt_subject`,
/// `claims`, `certificate_name`, `sha256` or `replace` is given.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CreateCredential {
    /// The role of the credential.
    pub role: Role,
    /// The prefixes (ending in a slash) or resources that the credential may use. Default: all. An
    /// admin has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::SCOPES_MAX))]
    pub scopes: Vec<String>,
    /// Further prefixes or resources that the credential may read and check tokens for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::SCOPES_MAX))]
    pub read_scopes: Vec<String>,
    /// The identity that owns the locks acquired with this credential. Default: the subject, or
    /// else the credential's id.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The lifetime of the credential, in milliseconds. Default: until it is revoked.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3_155_760_000_000_u64))]
    pub expires_in_ms: Option<u64>,
    /// The `sub` of the JWTs that authenticate as this credential.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub jwt_subject: Option<String>,
    /// A name in the client certificates that authenticate as this credential.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub certificate_name: Option<String>,
    /// The SHA-256 of a random secret that the caller has made, in hexadecimal.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The reason, for the audit log.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::api::schema::reason")]
    pub reason: Option<String>,
    /// The name or the URL of the issuer of `jwt_subject` or `claims`. Default: the only one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The claims that a JWT must all match to authenticate as this credential, each as
    /// `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::CLAIMS_MAX))]
    pub claims: Vec<String>,
    /// The id of an existing credential that gets this role, scope and expiry in one step. Its
    /// secret or subject stays the same.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
    /// Whether a replacement without `scopes` is meant to cover all resources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unscoped: bool,
}

impl CreateCredential {
    /// The longest list in `scopes`, and in `read_scopes`.
    pub const SCOPES_MAX: usize = 16;
    /// The longest list in `claims`.
    pub const CLAIMS_MAX: usize = 8;

    /// Asks for a new secret with this role, for all resources.
    #[must_use]
    pub fn new(role: Role) -> Self {
        Self { role, ..Self::default() }
    }
}

impl Shape<'_> for CreateCredential {
    const LIMITS: &'static [&'static str] = &["scopes", "expires_in_ms", "issuer", "replace"];
    const FIELDS: &'static [Field] = &[
        Field::required("role", Kind::Choice(Role::WORDS)),
        Field::optional("scopes", Kind::Texts),
        Field::optional("read_scopes", Kind::Texts),
        Field::optional("principal", Kind::Text),
        Field::optional("expires_in_ms", Kind::Count),
        Field::optional("jwt_subject", Kind::Text),
        Field::optional("certificate_name", Kind::Text),
        Field::optional("sha256", Kind::Text),
        Field::optional("reason", Kind::Text),
        Field::optional("issuer", Kind::Text),
        Field::optional("claims", Kind::Texts),
        Field::optional("replace", Kind::Text),
        Field::optional("unscoped", Kind::Flag),
    ];
}

/// A stored credential, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Credential {
    /// The id of the credential, used in the audit log and to revoke it. It is not a secret.
    pub id: String,
    /// The identity that owns the locks acquired with this credential.
    pub principal: String,
    /// The role of the credential.
    pub role: Role,
    /// The prefixes or resources that the credential may use; empty for all.
    pub scopes: Vec<String>,
    /// Further prefixes or resources that the credential may read.
    pub read_scopes: Vec<String>,
    /// The authentication method.
    pub kind: CredentialKind,
    /// The JWT subject or certificate name that authenticates as this credential. Absent for a
    /// secret, and for a credential with `claims`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The time when the credential was created.
    pub created_at: Time,
    /// The principal that created the credential.
    pub created_by: String,
    /// The time when the credential expires. Absent if it is valid until revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The issuer (`iss`) of the credential's JWTs, if the credential names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The claims that a JWT must match, each as `NAME=VALUE`. Absent if the credential requires
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}

impl Credential {
    /// A credential for all resources that does not expire.
    #[must_use]
    pub fn new(
        id: String,
        principal: String,
        role: Role,
        kind: CredentialKind,
        created_at: Time,
        created_by: String,
    ) -> Self {
        Self { id, principal, role, kind, created_at, created_by, ..Self::default() }
    }

    /// The claims that a JWT must match, joined by "and" for display; `None` if there are none.
    #[must_use]
    pub fn rule(&self) -> Option<String> {
        in_words(&self.claims)
    }
}

/// The result of creating or replacing a credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CredentialCreated {
    /// The stored credential.
    #[serde(flatten)]
    pub credential: Credential,
    /// The new secret, if the service generated one. The service keeps only its hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl CredentialCreated {
    /// The response for a stored credential, with its secret if the service has generated one.
    #[must_use]
    pub fn new(credential: Credential, secret: Option<String>) -> Self {
        Self { credential, secret }
    }
}

/// The result of revoking a credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CredentialRevoked {
    /// The id of the revoked credential.
    pub id: String,
    /// The ids of the members that have not confirmed the revocation. They apply it when they reach
    /// the leader, and stop honouring stored credentials if they cannot reach it.
    pub missing_nodes: Vec<u64>,
}

/// The identity and permissions of the caller.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Caller {
    /// The caller's authenticated identity, or `anonymous` without a credential.
    pub principal: String,
    /// The caller's role.
    pub role: Role,
    /// The prefixes or resources that the caller may use; empty for all.
    pub scopes: Vec<String>,
    /// Further prefixes or resources that the caller may read.
    pub read_scopes: Vec<String>,
    /// The id of the caller's credential. Absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// The time when the caller's credential, JWT, certificate or session expires, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The authentication mode of the responding node.
    pub auth: AuthMode,
    /// Whether the responding node allows anonymous access from other machines.
    pub open: bool,
    /// The `--cluster-name` of the responding node, if set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// The issuer (`iss`) of the credential's JWTs, if the credential names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The claims that a JWT must match, each as `NAME=VALUE`. Absent if the credential requires
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}

impl Caller {
    /// A caller without a credential or a scope.
    #[must_use]
    pub fn new(principal: String, role: Role, auth: AuthMode) -> Self {
        Self { principal, role, auth, ..Self::default() }
    }

    /// The claims that a JWT must match, joined by "and" for display; `None` if there are none.
    #[must_use]
    pub fn rule(&self) -> Option<String> {
        in_words(&self.claims)
    }
}

/// The denied and unsecured requests of the last hour on all nodes, newest first. A node forgets
/// its part when it restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Access {
    /// The requests that got 401 or 403, and the failed TLS handshakes.
    pub denials: Vec<Denial>,
    /// The sources that the mode `transitional` admits and the mode `required` would deny.
    pub stragglers: Vec<Straggler>,
    /// The ids of the members that did not report.
    pub missing_nodes: Vec<u64>,
}

/// The denied requests from one source address in one minute on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Denial {
    /// The time of the first denial.
    pub at: Time,
    /// The id of the node that denied the requests.
    pub node: u64,
    /// The client's IP address, or `others` once the node tracks too many addresses.
    pub source: String,
    /// The number of denials.
    pub count: u64,
    /// The machine-readable cause of the first denial.
    pub reason: String,
    /// The human-readable cause of the first denial.
    pub detail: String,
}

/// A source address that still sends requests without a credential or without TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Straggler {
    /// The time of the last request without a credential or without TLS.
    pub at: Time,
    /// The id of the node that received the requests.
    pub node: u64,
    /// The client's IP address, or `others` once the node tracks too many addresses.
    pub source: String,
    /// The number of requests without a credential.
    pub anonymous: u64,
    /// The number of requests without TLS, on a node that has a certificate.
    pub plain: u64,
    /// The `User-Agent` header of the last request without a credential or without TLS.
    pub user_agent: String,
}

fn in_words(claims: &[String]) -> Option<String> {
    (!claims.is_empty()).then(|| claims.join(" and "))
}
