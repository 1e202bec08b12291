//! The caller's identity, role and permissions.

use leasehold_core::command;
use leasehold_core::{ClientId, Owner, Principal};
use leasehold_node::Operator;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Viewer,
    Client,
    Operator,
    Admin,
}

/// What a route requires of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    None,
    Read,
    /// Acquire, renew and release.
    Lock,
    /// See all leases, and end the grants of others.
    Operate,
    /// Change settings and membership.
    Administer,
}

impl Role {
    const WORDS: [(Self, &'static str); 4] = [
        (Self::Viewer, "viewer"),
        (Self::Client, "client"),
        (Self::Operator, "operator"),
        (Self::Admin, "admin"),
    ];

    /// The role's name in forwarded requests.
    pub(crate) fn as_str(self) -> &'static str {
        Self::WORDS[self as usize].1
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        Self::WORDS.iter().find(|(_, known)| *known == word).map(|(role, _)| *role)
    }

    pub(crate) fn may(self, permission: Permission) -> bool {
        match permission {
            Permission::None => true,
            Permission::Read => self >= Self::Viewer,
            Permission::Lock => self >= Self::Client,
            Permission::Operate => self >= Self::Operator,
            Permission::Administer => self >= Self::Admin,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    pub(crate) role: Role,
    pub(crate) source: Option<SocketAddr>,
}

impl Caller {
    pub(crate) const ANONYMOUS: &str = "anonymous";

    /// The caller without authentication. It may do everything.
    pub(crate) fn anonymous() -> Self {
        let principal = Principal::parse(Self::ANONYMOUS).expect("the word is a legal name");
        Self { principal, role: Role::Admin, source: None }
    }

    pub(crate) fn owner(&self, client: ClientId) -> Owner {
        Owner { principal: self.principal.clone(), client }
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.source.map(|source| source.ip().to_canonical())
    }

    /// The caller for an audit record.
    pub(crate) fn operator(&self, reason: Arc<str>) -> Operator {
        let source = match self.source {
            // A proxy names no port.
            Some(from) if from.port() == 0 => from.ip().to_string(),
            Some(from) => from.to_string(),
            None => "unknown".to_owned(),
        };
        Operator { by: self.principal.clone(), source: Arc::from(source), reason }
    }

    /// The caller for the core's ownership checks.
    pub(crate) fn acting_for(&self, client: Option<ClientId>) -> command::Caller {
        command::Caller { principal: self.principal.clone(), client }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_may_do_what_the_ones_before_it_may() {
        use Permission::{Administer, Lock, None, Operate, Read};
        for (role, may) in [
            (Role::Viewer, [true, true, false, false, false]),
            (Role::Client, [true, true, true, false, false]),
            (Role::Operator, [true, true, true, true, false]),
            (Role::Admin, [true, true, true, true, true]),
        ] {
            assert_eq!(
                [None, Read, Lock, Operate, Administer].map(|p| role.may(p)),
                may,
                "{role:?}"
            );
            assert_eq!(Role::parse(role.as_str()), Some(role));
        }
        assert!(Role::parse("Admin").is_none());
    }
}
