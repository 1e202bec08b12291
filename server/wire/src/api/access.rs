//! `/v1/credentials`, `/v1/whoami` and `/v1/access`: who may do what.

use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

words! {
    /// What a caller may do. Each role includes the ones before it.
    Role {
        /// Reads locks and their history.
        Viewer = "viewer",
        /// Takes, renews and frees locks.
        Client = "client",
        /// Ends the grants of others, and binds policies.
        Operator = "operator",
        /// Changes credentials, policies, domains and members.
        Admin = "admin",
    }
}

words! {
    /// Whether a node asks for credentials.
    #[derive(Default)]
    AuthMode {
        /// Everybody may do everything, and credentials are ignored.
        #[default]
        Off = "off",
        /// Credentials count, and a caller without one may do everything but manage them.
        Transitional = "transitional",
        /// A caller without a credential may do nothing.
        Required = "required",
    }
}

words! {
    /// How a caller proves that a credential is its own.
    CredentialKind {
        /// It sends a secret as a bearer token.
        Secret = "secret",
        /// It sends a JWT from the nodes' issuer, with the `subject`.
        Jwt = "jwt",
        /// It shows a client certificate with the `subject` as a DNS or URI name, or else as its common name.
        Certificate = "certificate",
    }
}

/// `POST /v1/credentials`. Without a proof and without `replace`, the answer has a new secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CreateCredential {
    /// Its role.
    pub role: Role,
    /// The prefixes (ending in a slash) or resources that it may use. Default: all. An admin has
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::SCOPES_MAX))]
    pub scopes: Vec<String>,
    /// Further prefixes or resources that it may read and check tokens for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::SCOPES_MAX))]
    pub read_scopes: Vec<String>,
    /// The identity that owns its locks. Default: the subject, or else the credential's id.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// How long it is valid. Default: until it is revoked.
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
    /// Makes it a rule for every JWT that matches all of these, each written `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CreateCredential::CLAIMS_MAX))]
    pub claims: Vec<String>,
    /// The id of a credential that gets this role, scope and expiry in one step. It keeps its proof.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
    /// Confirms that a replacement without `scopes` is to be for all resources.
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
        Self {
            role,
            scopes: Vec::new(),
            read_scopes: Vec::new(),
            principal: None,
            expires_in_ms: None,
            jwt_subject: None,
            certificate_name: None,
            sha256: None,
            reason: None,
            issuer: None,
            claims: Vec::new(),
            replace: None,
            unscoped: false,
        }
    }
}

impl Shape<'_> for CreateCredential {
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

/// One item of `GET /v1/credentials`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Credential {
    /// Names it in the audit and in a revocation. It is not a secret.
    pub id: String,
    /// The identity that owns its locks.
    pub principal: String,
    /// Its role.
    pub role: Role,
    /// The prefixes or resources that it may use; empty for all.
    pub scopes: Vec<String>,
    /// Further prefixes or resources that it may read.
    pub read_scopes: Vec<String>,
    /// The authentication method.
    pub kind: CredentialKind,
    /// What a JWT or a certificate must name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// When it was made.
    pub created_at: Time,
    /// By which principal.
    pub created_by: String,
    /// When it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The `iss` of the JWTs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The conditions of a rule, each written `NAME=VALUE`.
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
        Self {
            id,
            principal,
            role,
            scopes: Vec::new(),
            read_scopes: Vec::new(),
            kind,
            subject: None,
            created_at,
            created_by,
            expires_at: None,
            issuer: None,
            claims: Vec::new(),
        }
    }

    /// The conditions as words, if it is a rule.
    #[must_use]
    pub fn rule(&self) -> Option<String> {
        in_words(&self.claims)
    }
}

/// The answer of `POST /v1/credentials`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CredentialCreated {
    /// What was made.
    #[serde(flatten)]
    pub credential: Credential,
    /// The new secret. The service keeps only its hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl CredentialCreated {
    /// An answer of these parts.
    #[must_use]
    pub fn new(credential: Credential, secret: Option<String>) -> Self {
        Self { credential, secret }
    }
}

/// `DELETE /v1/credentials/{id}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CredentialRevoked {
    /// Its id.
    pub id: String,
    /// The members that have not confirmed it. They follow when they reach the leader, and stop
    /// honouring all credentials if they do not.
    pub missing_nodes: Vec<u64>,
}

/// `GET /v1/whoami`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Caller {
    /// `anonymous` without a credential.
    pub principal: String,
    /// Its role.
    pub role: Role,
    /// The prefixes or resources that it may use; empty for all.
    pub scopes: Vec<String>,
    /// Further prefixes or resources that it may read.
    pub read_scopes: Vec<String>,
    /// The id of its credential; absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// When the credential, or the JWT, certificate or session that proves it, ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The mode of the node that answers.
    pub auth: AuthMode,
    /// Whether that node allows anonymous access from other machines.
    pub open: bool,
    /// Its `--cluster-name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// The `iss` of the JWTs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The conditions of a rule, each written `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}

impl Caller {
    /// A caller without a credential or a scope.
    #[must_use]
    pub fn new(principal: String, role: Role, auth: AuthMode) -> Self {
        Self {
            principal,
            role,
            scopes: Vec::new(),
            read_scopes: Vec::new(),
            credential: None,
            expires_at: None,
            auth,
            open: false,
            cluster_name: None,
            issuer: None,
            claims: Vec::new(),
        }
    }

    /// The conditions as words, if it is a rule.
    #[must_use]
    pub fn rule(&self) -> Option<String> {
        in_words(&self.claims)
    }
}

/// `GET /v1/access`: the last hour of all nodes, newest first. A node forgets it when it restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Access {
    /// The requests that got 401 or 403, and the failed TLS handshakes.
    pub denials: Vec<Denial>,
    /// In the mode `transitional`, who would be denied in the mode `required`.
    pub stragglers: Vec<Straggler>,
    /// The members that did not report.
    pub missing_nodes: Vec<u64>,
}

/// The denials of one source in one minute on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Denial {
    /// The first of them.
    pub at: Time,
    /// The node.
    pub node: u64,
    /// An IP address, or `others` beyond the sources that a node tells apart.
    pub source: String,
    /// How many there were.
    pub count: u64,
    /// The cause of the first, for programs.
    pub reason: String,
    /// The same for people.
    pub detail: String,
}

/// A source that still comes without a credential, or without TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Straggler {
    /// Its last such request.
    pub at: Time,
    /// The node.
    pub node: u64,
    /// An IP address, or `others`.
    pub source: String,
    /// Its requests without a credential.
    pub anonymous: u64,
    /// Its requests without TLS, on a node that has a certificate.
    pub plain: u64,
    /// The `User-Agent` of the last.
    pub user_agent: String,
}

fn in_words(claims: &[String]) -> Option<String> {
    (!claims.is_empty()).then(|| claims.join(" and "))
}
