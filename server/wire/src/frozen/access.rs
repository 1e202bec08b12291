//! The released forms of [`crate::api::access`].

use crate::api::Time;
use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::api::access::{
    Access, AuthMode, CredentialKind, CredentialRevoked, Denial, Role, Straggler,
};

/// `POST /v1/credentials`. Without `jwt_subject`, `certificate_name` or `sha256`, the answer has a new secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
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
    #[schemars(schema_with = "crate::schema::reason")]
    pub reason: Option<String>,
}

impl CreateCredential {
    /// The longest list in `scopes`, and in `read_scopes`.
    pub const SCOPES_MAX: usize = 16;
}

impl Shape<'_> for CreateCredential {
    const LIMITS: &'static [&'static str] = crate::api::CreateCredential::LIMITS;
    /// All but the four that [`CredentialRequest`] adds.
    const FIELDS: &'static [Field] =
        CredentialRequest::FIELDS.split_at(CredentialRequest::FIELDS.len() - 4).0;
}

/// `POST /v1/credentials`. Without a proof and without `replace`, the answer has a new secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "CreateCredential")]
#[non_exhaustive]
pub struct CredentialRequest {
    /// Its role, scope and proof.
    #[serde(flatten)]
    pub base: CreateCredential,
    /// The name or the URL of the issuer of `jwt_subject` or `claims`. Default: the only one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Makes it a rule for every JWT that matches all of these, each written `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = CredentialRequest::CLAIMS_MAX))]
    pub claims: Vec<String>,
    /// The id of a credential that gets this role, scope and expiry in one step. It keeps its proof.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
    /// Confirms that a replacement without `scopes` is to be for all resources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unscoped: bool,
}

impl CredentialRequest {
    /// The longest list in `claims`.
    pub const CLAIMS_MAX: usize = 8;
}

impl From<CreateCredential> for CredentialRequest {
    fn from(base: CreateCredential) -> Self {
        Self { base, issuer: None, claims: Vec::new(), replace: None, unscoped: false }
    }
}

impl Shape<'_> for CredentialRequest {
    const LIMITS: &'static [&'static str] = crate::api::CreateCredential::LIMITS;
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

/// A credential or its caller, and which JWTs it is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct WithRule<T> {
    /// The credential or the caller.
    #[serde(flatten)]
    pub base: T,
    /// The `iss` of the JWTs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The conditions of a rule, each written `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}

impl<T> WithRule<T> {
    /// Without `claims` it is no rule.
    pub fn new(base: T, issuer: Option<String>, claims: Vec<String>) -> Self {
        Self { base, issuer, claims }
    }

    /// The conditions as words, if it is a rule.
    pub fn rule(&self) -> Option<String> {
        (!self.claims.is_empty()).then(|| self.claims.join(" and "))
    }
}

impl<T> std::ops::Deref for WithRule<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}

/// One item of `GET /v1/credentials`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
}

/// The answer of `POST /v1/credentials`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CredentialCreated {
    /// What was made.
    #[serde(flatten)]
    pub credential: Credential,
    /// The new secret. The service keeps only its hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// `GET /v1/whoami`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
}
