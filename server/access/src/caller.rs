//! The identity of a request's sender, and the checks of what it may do.
//!
//! An [`Identity`] is what a credential stands for: a *principal* (the authenticated name), a
//! *role* that says which operations are allowed, and a *scope* that says on which resources. A
//! [`Caller`] adds what belongs to one request, such as its source address and the expiry of its
//! JWT. Each check returns the 401 or 403 that is to be sent if it fails.

use leasehold_convert::from_wire::Sender;
use leasehold_core::command;
use leasehold_core::{ClientId, Principal, Scope};
use leasehold_node::Operator;
use leasehold_wire::api::{Code, CycleStep, Problem, Role};
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;

/// What a route requires of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Permission {
    /// Anybody may call it.
    None,
    /// See locks and their history.
    Read,
    /// Acquire, renew and release.
    Lock,
    /// See the leases of others, end their grants, and bind policies.
    Operate,
    /// Change credentials, policies, settings and membership.
    Administer,
}

impl Permission {
    /// The lowest role that has this permission, or `None` if no role is needed.
    pub fn role(self) -> Option<Role> {
        match self {
            Self::None => None,
            Self::Read => Some(Role::Viewer),
            Self::Lock => Some(Role::Client),
            Self::Operate => Some(Role::Operator),
            Self::Administer => Some(Role::Admin),
        }
    }
}

/// The response to a request that is denied: a 401 or a 403, or a 503 if this node cannot check the
/// credential at present.
pub type Denied = Box<Problem<'static>>;

pub(crate) fn unauthenticated(reason: &'static str, detail: impl Into<String>) -> Denied {
    let problem = Problem::new(401, Code::Unauthenticated, detail.into());
    Box::new(problem.with_reason(reason))
}

fn forbidden(reason: &'static str, detail: String) -> Denied {
    Box::new(Problem::new(403, Code::Forbidden, detail).with_reason(reason))
}

/// Escapes, shortens and quotes untrusted text, so that it is safe in an error message or a log
/// line.
pub fn quoted(text: &str) -> String {
    /// Enough to recognise a value, and too little to flood a log.
    const SHOWN_CHARS: usize = 200;

    let escaped = text.escape_debug().to_string();
    let ellipsis = if escaped.chars().count() > SHOWN_CHARS { "…" } else { "" };
    format!("`{escaped:.SHOWN_CHARS$}{ellipsis}`")
}

/// What a credential stands for.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The owner of its grants.
    pub principal: Principal,
    /// What it may do.
    pub role: Role,
    /// The resources that it may change.
    pub scope: Scope,
    /// The resources that it may read, which include all of `scope`.
    pub read_scope: Scope,
    pub(crate) basis: Basis,
}

/// What an identity is based on.
#[derive(Debug, Clone)]
pub(crate) enum Basis {
    /// No credential was checked here: the node requires none, another node vouches for the caller,
    /// or the caller is the service itself.
    Trust,
    /// The admin's secret in a node's `--admin-credential-file`. The string is the credential's id.
    File(String),
    /// A credential in the replicated catalog. The string is the credential's id.
    Stored(String),
    /// Authentication failed with this error. The caller may still use routes that need no
    /// permission, and gets the error on all others.
    Stranger(Denied),
}

impl Identity {
    /// An identity with the role admin and access to all resources.
    pub(crate) fn new(principal: Principal, basis: Basis) -> Self {
        let (scope, read_scope) = Default::default();
        Self { principal, role: Role::Admin, scope, read_scope, basis }
    }

    /// The id of its credential, if it has one.
    pub fn credential(&self) -> Option<&str> {
        match &self.basis {
            Basis::File(id) | Basis::Stored(id) => Some(id),
            Basis::Trust | Basis::Stranger(_) => None,
        }
    }

    /// Whether an admin can revoke or replace its credential through the API.
    pub fn is_revocable(&self) -> bool {
        matches!(self.basis, Basis::Stored(_))
    }

    /// Checks that the role has `permission`. If authentication has failed, this returns that
    /// failure, unless no permission is needed.
    pub fn may(&self, permission: Permission) -> Result<(), Denied> {
        let Some(needed) = permission.role() else { return Ok(()) };
        match &self.basis {
            Basis::Stranger(why) => Err(why.clone()),
            _ if self.role >= needed => Ok(()),
            _ => {
                let Self { principal, role, .. } = self;
                let detail = format!(
                    "permission denied: this request needs the role {needed}, and `{principal}` \
                     has the role {role}"
                );
                Err(forbidden("role", detail))
            }
        }
    }

    /// Fails if the role or a scope differs from that of `before`, the identity with which a
    /// request began.
    ///
    /// A request that is still open, such as a watch stream, was checked and filtered with the old
    /// rights. So after its credential is replaced, the client has to send the request again.
    pub fn has_rights_of(&self, before: &Self) -> Result<(), Denied> {
        if (self.role, &self.scope, &self.read_scope)
            == (before.role, &before.scope, &before.read_scope)
        {
            return Ok(());
        }
        Err(forbidden(
            "scope",
            "the credential was replaced, and its role or scope changed while the request was \
             open: send the request again"
                .to_owned(),
        ))
    }

    /// Checks that the scope covers `resource`, so that its lock may be acquired or ended. The role
    /// is checked separately, by [`Identity::may`].
    pub fn may_change(&self, resource: &str) -> Result<(), Denied> {
        self.within(&self.scope, self.scope.covers(resource), || quoted(resource))
    }

    /// Checks that the read scope covers `resource`.
    pub fn may_read(&self, resource: &str) -> Result<(), Denied> {
        self.within(&self.read_scope, self.read_scope.covers(resource), || quoted(resource))
    }

    /// Checks that a filter by prefix or domain can match something in the read scope. Otherwise
    /// the caller would get an empty list, and might conclude that there are no such locks.
    pub fn may_search(&self, prefix: Option<&str>, domain: Option<&str>) -> Result<(), Denied> {
        let below = domain
            .filter(|it| *it != leasehold_core::name::DEFAULT_DOMAIN)
            .map(|it| format!("{it}/"));
        prefix.into_iter().chain(below.as_deref()).try_for_each(|prefix| {
            self.within(&self.read_scope, self.read_scope.meets_prefix(prefix), || quoted(prefix))
        })
    }

    /// Checks that the read scope covers every resource in `domain`.
    pub fn may_read_domain(&self, domain: &str) -> Result<(), Denied> {
        let what = || format!("the whole domain {}", quoted(domain));
        self.within(&self.read_scope, self.read_scope.covers_domain(domain), what)
    }

    /// Returns a 403 unless `is_within` is true. The message shows `scope`, and says that the
    /// request needs a scope with `what`.
    pub fn within(
        &self,
        scope: &Scope,
        is_within: bool,
        what: impl FnOnce() -> String,
    ) -> Result<(), Denied> {
        if is_within {
            return Ok(());
        }
        let (what, principal) = (what(), &self.principal);
        Err(forbidden(
            "scope",
            format!(
                "permission denied: this request needs a scope with {what}, and `{principal}` has \
                 the scope {scope}"
            ),
        ))
    }

    /// Hides the steps of a deadlock cycle whose resources are outside the read scope. A cycle can
    /// lead through the locks of other teams, whose names this caller must not learn.
    pub fn hide_foreign(&self, cycle: Option<&mut Vec<CycleStep<'_>>>) {
        for step in cycle.into_iter().flatten().filter(|it| !self.read_scope.covers(&it.resource)) {
            *step = CycleStep::new("(hidden)", "(hidden)");
        }
    }
}

/// The sender of one request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Shared by the requests of one credential.
    pub identity: Arc<Identity>,
    /// Where the request came from.
    pub source: Option<SocketAddr>,
    /// When the caller stops being valid, in Unix milliseconds. This is the earliest expiry of its
    /// credential and of the JWT, certificate or session that it has shown.
    pub(crate) until_ms: Option<u64>,
    /// What vouched for the caller's certificate or JWT. It is not passed on to other nodes, so it
    /// is `None` for a forwarded request.
    pub(crate) anchor: Option<Anchor>,
}

/// The fingerprint of a trust anchor: the CA or the signing key that vouched for a caller. When the
/// anchor is withdrawn, the caller's waiting requests, watches and sessions end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Anchor {
    /// A CA of `--tls-client-ca`.
    Ca([u8; 32]),
    /// A signing key of a JWT issuer.
    Key([u8; 32]),
}

impl Deref for Caller {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.identity
    }
}

impl From<Identity> for Caller {
    fn from(identity: Identity) -> Self {
        Self { identity: Arc::new(identity), source: None, until_ms: None, anchor: None }
    }
}

impl Caller {
    /// The caller without a credential, where none is required. It may do everything.
    pub fn anonymous() -> Self {
        Identity::new(Principal::anonymous(), Basis::Trust).into()
    }

    /// The service itself, or a node that has shown the cluster key.
    pub fn service() -> Self {
        Identity::new(Principal::service(), Basis::Trust).into()
    }

    /// Sets the address from which the request came.
    #[must_use]
    pub fn at(self, source: Option<SocketAddr>) -> Self {
        Self { source, ..self }
    }

    /// Removes the expiry, so that a waiting acquire does not end when the JWT, certificate or
    /// session with which it was sent expires.
    #[must_use]
    pub fn without_expiry(self) -> Self {
        Self { until_ms: None, ..self }
    }

    /// Whether this node has authenticated the caller through a CA or a JWT signing key, either of
    /// which can be withdrawn.
    pub fn has_anchor(&self) -> bool {
        self.anchor.is_some()
    }

    /// A caller whose authentication has failed with `why`. It may use only the routes that need no
    /// permission.
    pub fn stranger(why: Denied) -> Self {
        let (scope, read_scope, basis) = (Scope::of([]), Scope::of([]), Basis::Stranger(why));
        Identity { principal: Principal::anonymous(), role: Role::Viewer, scope, read_scope, basis }
            .into()
    }

    /// A copy with another principal. A claim rule is one credential for many callers, each of
    /// which gets the principal that its JWT names.
    pub(crate) fn named(&self, principal: Principal) -> Self {
        Self { identity: Arc::new(Identity { principal, ..Identity::clone(self) }), ..self.clone() }
    }

    /// Brings the caller's expiry forward to `until_ms`, unless it is earlier already.
    pub(crate) fn until(self, until_ms: u64) -> Self {
        Self { until_ms: Some(self.until_ms.map_or(until_ms, |own| own.min(until_ms))), ..self }
    }

    /// The principal and the address, in the form that the validation of a request takes.
    pub fn sender(&self) -> Sender<'_> {
        Sender::new(&self.principal, self.address())
    }

    /// The caller's IP address. An IPv4-mapped IPv6 address is returned as plain IPv4.
    pub fn address(&self) -> Option<IpAddr> {
        self.source.map(|source| source.ip().to_canonical())
    }

    /// The principal, the source address and `reason`, for an audit record.
    pub fn operator(&self, reason: Arc<str>) -> Operator {
        let source = match self.source {
            // An address that a trusted proxy has reported has no port.
            Some(from) if from.port() == 0 => from.ip().to_string(),
            Some(from) => from.to_string(),
            None => "unknown".to_owned(),
        };
        Operator { by: self.principal.clone(), source: Arc::from(source), reason, settings: None }
    }

    /// The principal and the client id, with which the lock table checks who owns a grant or lease.
    pub fn acting_for(&self, client: Option<ClientId>) -> command::Caller {
        command::Caller { principal: self.principal.clone(), client }
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_shortened_value_ends_with_an_ellipsis() {
        let longest = "é".repeat(200);
        assert_eq!(quoted(&longest), format!("`{longest}`"));
        assert_eq!(quoted(&format!("{longest}x")), format!("`{longest}…`"));
    }
}
