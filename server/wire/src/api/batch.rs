//! `POST /v1/batch`: several acquires, renewals and releases in one request. Each has its own
//! result, and none waits for a lock.
//!
//! An *ordered* batch runs its operations one after the other. An *independent* batch serves each
//! as if it had come alone, so a client library can combine unrelated calls in it. An acquire in it
//! may *declare its wait*, which means that it keeps its `wait_ms`. It still does not wait in the
//! batch: if it would have to, it gets the status 307, and must be sent again by itself.
//!
//! An operation is first read as a [`RawOperation`], which has the fields of all three *verbs*. It
//! is then converted to an [`Operation`], which refuses the fields that its verb does not take.

use crate::api::acquire::{Acquire, Grant, HOLDING_FIELDS, Holding};
use crate::api::job::RunRequest;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Invalid, Kind, Shape, given, object, text};
use crate::api::problem::Problem;
use crate::api::release::{Release, Released, WorkOutcome};
use crate::api::renew::{Renew, Renewed};
use crate::api::schema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;

/// A batch of operations, each with its own result. They run in order, unless they are `independent`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Batch<'a> {
    /// Whether each operation is served as if it had come alone, in any order. An invalid or
    /// forbidden operation then fails by itself, and an acquire may declare its wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub independent: bool,
    /// The operations to run, at most 256.
    #[serde(borrow)]
    #[schemars(length(max = 256))]
    pub operations: Vec<RawOperation<'a>>,
}

impl<'a> Batch<'a> {
    /// How many operations one request may have.
    pub const OPERATIONS_MAX: usize = 256;

    /// An ordered batch of these operations.
    #[must_use]
    pub fn new(operations: Vec<Operation<'a>>) -> Self {
        let operations = operations.into_iter().map(RawOperation::from).collect();
        Self { independent: false, operations }
    }
}

impl<'a> Shape<'a> for Batch<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("operations", Kind::Objects(RawOperation::FIELDS)),
        Field::optional("independent", Kind::Flag),
    ];
}

/// One operation, before it is known which fields its verb takes.
///
/// This is one flat struct rather than a tagged enum. Serde reads a tagged enum through a buffer,
/// and would then report neither the position of an error nor a repeated field.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RawOperation<'a> {
    /// The verb.
    pub op: Verb,
    /// The lock's name.
    #[serde(borrow)]
    pub resource: Cow<'a, str>,
    /// The client id, which an acquire requires.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Cow<'a, str>>,
    /// The grant's fencing token, which a renewal and a release require.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// The TTL of an acquire or a renewal, in milliseconds.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The [`Acquire::lease_id`] of an acquire.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub lease_id: Option<Cow<'a, str>>,
    /// The [`Acquire::mode`] of an acquire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The [`Acquire::request_id`] of an acquire.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    pub request_id: Option<Cow<'a, str>>,
    /// The [`Acquire::claim_ms`] of an acquire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub claim_ms: Option<u64>,
    /// The [`Acquire::holding`] of an acquire.
    #[serde(borrow, default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub holding: Option<Vec<Holding<'a>>>,
    /// The [`Acquire::metadata`] of an acquire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// The [`Acquire::permits`] of an acquire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub permits: Option<u64>,
    /// The [`Acquire::hold_target_ms`] of an acquire.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub hold_target_ms: Option<u64>,
    /// The [`Acquire::job`] of an acquire.
    #[serde(borrow, default, deserialize_with = "object", skip_serializing_if = "Option::is_none")]
    pub job: Option<Box<RunRequest<'a>>>,
    /// The [`Release::outcome`] of a release.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WorkOutcome>,
    /// The [`Release::exit_code`] of a release.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u64>,
    /// The [`Release::at_least_ms`] of a release.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub at_least_ms: Option<u64>,
    /// The [`Acquire::wait_ms`] of an acquire in an independent batch.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The [`Acquire::keep_place`] of an acquire in an independent batch.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub keep_place: Option<bool>,
    /// The [`Acquire::shed_early`] of an acquire in an independent batch.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub shed_early: Option<bool>,
    /// The deadline of this operation in an independent batch. A single request would give it in
    /// the header `Leasehold-Timeout-Ms`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

words! {
    /// The verbs of a batch.
    #[derive(Default)]
    Verb {
        /// Ask for a lock.
        #[default]
        Acquire = "acquire",
        /// Keep a grant.
        Renew = "renew",
        /// Give a grant back.
        Release = "release",
    }
}

impl<'a> Shape<'a> for RawOperation<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("op", Kind::Choice(Verb::WORDS)),
        Field::required("resource", Kind::Text),
        Field::optional("client_id", Kind::Text),
        Field::optional("token", Kind::Count),
        Field::optional("ttl_ms", Kind::Count),
        Field::optional("lease_id", Kind::Text),
        Field::optional("mode", Kind::Choice(Mode::WORDS)),
        Field::optional("request_id", Kind::Text),
        Field::optional("claim_ms", Kind::Count),
        Field::optional("holding", Kind::Objects(HOLDING_FIELDS)),
        Field::optional("metadata", Kind::TextMap),
        Field::optional("permits", Kind::Count),
        Field::optional("hold_target_ms", Kind::Count),
        Field::optional("job", Kind::Object(RunRequest::FIELDS)),
        Field::optional("outcome", Kind::Choice(WorkOutcome::WORDS)),
        Field::optional("exit_code", Kind::Count),
        Field::optional("at_least_ms", Kind::Count),
        Field::optional("wait_ms", Kind::Count),
        Field::optional("keep_place", Kind::Flag),
        Field::optional("shed_early", Kind::Flag),
        Field::optional("timeout_ms", Kind::Count),
    ];
}

impl RawOperation<'_> {
    /// The first field that is set and that describes a wait.
    fn of_wait(&self) -> Option<&'static str> {
        [
            ("wait_ms", self.wait_ms.is_some()),
            ("keep_place", self.keep_place.is_some()),
            ("shed_early", self.shed_early.is_some()),
        ]
        .into_iter()
        .find_map(|(name, there)| there.then_some(name))
    }

    /// The first field that is set, although the operation's verb does not take it.
    fn stray_field(&self) -> Option<&'static str> {
        let (is_acquire, is_release) = (self.op == Verb::Acquire, self.op == Verb::Release);
        [
            ("lease_id", self.lease_id.is_some(), is_acquire),
            ("mode", self.mode.is_some(), is_acquire),
            ("request_id", self.request_id.is_some(), is_acquire),
            ("claim_ms", self.claim_ms.is_some(), is_acquire),
            ("holding", self.holding.is_some(), is_acquire),
            ("metadata", self.metadata.is_some(), is_acquire),
            ("permits", self.permits.is_some(), is_acquire),
            ("hold_target_ms", self.hold_target_ms.is_some(), is_acquire),
            ("job", self.job.is_some(), is_acquire),
            ("ttl_ms", self.ttl_ms.is_some(), !is_release),
            ("token", self.token.is_some(), !is_acquire),
            ("outcome", self.outcome.is_some(), is_release),
            ("exit_code", self.exit_code.is_some(), is_release),
            ("at_least_ms", self.at_least_ms.is_some(), is_release),
        ]
        .into_iter()
        .find_map(|(name, is_set, is_taken)| (is_set && !is_taken).then_some(name))
        .or(self.of_wait().filter(|_| !is_acquire))
    }
}

/// One operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Ask for a lock.
    Acquire(Acquire<'a>),
    /// Keep a grant.
    Renew(Renew<'a>),
    /// Give a grant back.
    Release(Release<'a>),
}

impl<'a> RawOperation<'a> {
    /// Converts the operation to the request type of its verb. The error names a field that is
    /// missing, or that the verb does not take.
    pub fn shaped(self) -> Result<Operation<'a>, Invalid> {
        if let Some(name) = self.stray_field() {
            let problem = format!("is not a field of the operation {}", self.op);
            return Err(Invalid::field(name, problem, "nothing"));
        }
        match self.op {
            Verb::Acquire => self.into_acquire().map(Operation::Acquire),
            Verb::Renew => self.into_renew().map(Operation::Renew),
            Verb::Release => self.into_release().map(Operation::Release),
        }
    }

    /// Like [`RawOperation::shaped`], for an ordered batch. It also refuses the fields that only an
    /// independent batch allows.
    pub fn in_order(self) -> Result<Operation<'a>, Invalid> {
        let Some(name) = self.of_wait().or(self.timeout_ms.map(|_| "timeout_ms")) else {
            return self.shaped();
        };
        Err(Invalid::field(name, "is not a field of a batch without `independent`", "nothing"))
    }

    fn into_acquire(self) -> Result<Acquire<'a>, Invalid> {
        Ok(Acquire {
            resource: self.resource,
            client_id: self.client_id.ok_or_else(|| missing("client_id", Kind::Text))?,
            ttl_ms: self.ttl_ms,
            lease_id: self.lease_id,
            mode: self.mode.unwrap_or_default(),
            wait_ms: self.wait_ms.unwrap_or(0),
            request_id: self.request_id,
            claim_ms: self.claim_ms,
            keep_place: self.keep_place.unwrap_or(false),
            holding: self.holding.unwrap_or_default(),
            metadata: self.metadata,
            shed_early: self.shed_early.unwrap_or(false),
            permits: self.permits,
            hold_target_ms: self.hold_target_ms,
            job: self.job,
        })
    }

    fn into_renew(self) -> Result<Renew<'a>, Invalid> {
        let token = self.token.ok_or_else(|| missing("token", Kind::Count))?;
        Ok(Renew { resource: self.resource, token, client_id: self.client_id, ttl_ms: self.ttl_ms })
    }

    fn into_release(self) -> Result<Release<'a>, Invalid> {
        let token = self.token.ok_or_else(|| missing("token", Kind::Count))?;
        let Self { resource, client_id, outcome, exit_code, at_least_ms, .. } = self;
        Ok(Release { resource, token, client_id, outcome, exit_code, at_least_ms })
    }
}

/// Converts an operation for an ordered batch. Such a batch allows no wait, so an acquire loses
/// `wait_ms`, `keep_place` and `shed_early`.
impl<'a> From<Operation<'a>> for RawOperation<'a> {
    fn from(operation: Operation<'a>) -> Self {
        let bare = |op, resource| Self { op, resource, ..Self::default() };
        match operation {
            Operation::Acquire(request) => Self {
                client_id: Some(request.client_id),
                ttl_ms: request.ttl_ms,
                lease_id: request.lease_id,
                mode: Some(request.mode),
                request_id: request.request_id,
                claim_ms: request.claim_ms,
                holding: (!request.holding.is_empty()).then_some(request.holding),
                metadata: request.metadata,
                permits: request.permits,
                hold_target_ms: request.hold_target_ms,
                job: request.job,
                ..bare(Verb::Acquire, request.resource)
            },
            Operation::Renew(request) => Self {
                client_id: request.client_id,
                token: Some(request.token),
                ttl_ms: request.ttl_ms,
                ..bare(Verb::Renew, request.resource)
            },
            Operation::Release(request) => Self {
                client_id: request.client_id,
                token: Some(request.token),
                outcome: request.outcome,
                exit_code: request.exit_code,
                at_least_ms: request.at_least_ms,
                ..bare(Verb::Release, request.resource)
            },
        }
    }
}

/// The schema is a choice of three, one for each verb. Unlike the flat struct, that says exactly
/// which fields each verb takes, and gives generated clients a type for each.
impl JsonSchema for RawOperation<'_> {
    fn schema_name() -> Cow<'static, str> {
        "BatchOperation".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "One operation of a batch.",
            "oneOf": [
                generator.subschema_for::<BatchAcquire>(),
                generator.subschema_for::<BatchRenew>(),
                generator.subschema_for::<BatchRelease>(),
            ],
        })
    }
}

fn with_timeout(mut operation: Schema) -> Schema {
    if let Some(Value::Object(properties)) = operation.get_mut("properties") {
        let timeout = json!({
            "type": "integer",
            "minimum": 1,
            "maximum": 86_400_000,
            "description": "The operation's own `Leasehold-Timeout-Ms`, in an independent batch.",
        });
        properties.insert("timeout_ms".to_owned(), timeout);
    }
    operation
}

macro_rules! operation_schemas {
    ($($name:ident $verb:literal $of:ty;)+) => {$(
        /// A type that exists only for its schema. The operation itself is read as a
        /// [`RawOperation`].
        struct $name;

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                with_timeout(schema::operation::<$of>(generator, $verb))
            }
        }
    )+};
}

operation_schemas! {
    BatchAcquire "acquire" Acquire<'_>;
    BatchRenew "renew" Renew<'_>;
    BatchRelease "release" Release<'_>;
}

fn missing(name: &'static str, kind: Kind) -> Invalid {
    Invalid::field(name, "is missing", kind.to_string())
}

/// One result per operation, in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchResults<'a> {
    /// The results, in the order of the operations.
    pub results: Vec<BatchResult<'a>>,
}

impl<'a> BatchResults<'a> {
    /// An answer of these results.
    #[must_use]
    pub fn new(results: Vec<BatchResult<'a>>) -> Self {
        Self { results }
    }
}

/// The result of one operation: a status, and the field that belongs to it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchResult<'a> {
    /// The HTTP status that the operation would have had as a request of its own. In an independent
    /// batch, 307 says that it would have to wait: nothing was done, so send it alone.
    #[schemars(range(min = 200, max = 599))]
    pub status: u16,
    /// The grant. Present only for a successful acquire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant<'a>>,
    /// The new validity of the lease. Present only for a successful renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed: Option<Renewed<'a>>,
    /// The result of the release. Present only for a successful release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<Released>,
    /// The error. Present only if the operation failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Box<Problem<'a>>>,
    /// Whether the cause of a 307 is that the lock is held. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The operation's own `Leasehold-Revision`. Present only for a success in an independent batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Cow<'a, str>>,
    /// The operation's own `Leasehold-Warning` headers. Present only in an independent batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl<'a> BatchResult<'a> {
    /// The status of an operation that must be sent as a request of its own.
    pub const CONTINUE_ALONE: u16 = 307;

    /// A result with only its status. The caller sets the field that belongs to it, such as `grant`
    /// or `problem`.
    #[must_use]
    pub fn new(status: u16) -> Self {
        Self { status, ..Self::default() }
    }
}
