//! Scopes, which limit the resources that a caller may use or see. A credential carries a scope,
//! and lists use it to hide the locks of other teams.

use crate::name::DEFAULT_DOMAIN;
use std::fmt;
use std::sync::Arc;

/// The set of resources that a caller may use: either all resources, or a list of *parts*.
///
/// A part that ends with a slash, such as `pay/`, covers all names that start with it. Any other
/// part is the name of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Scope(Option<Arc<[String]>>);

impl Scope {
    /// The scope that consists of exactly these parts. Without any part, it covers nothing.
    pub fn of(parts: impl IntoIterator<Item = String>) -> Self {
        let mut parts: Vec<_> = parts.into_iter().collect();
        parts.sort();
        parts.dedup();
        Self(Some(parts.into()))
    }

    /// Whether the scope is unrestricted, and so covers all resources.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.is_none()
    }

    /// The parts of the scope, sorted. An unrestricted scope has none.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|parts| parts.iter()).map(String::as_str)
    }

    /// Whether the scope covers the resource with this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        self.covers_prefix(name) || self.parts().any(|part| part == name)
    }

    /// Whether the scope covers every resource whose name starts with `prefix`.
    #[must_use]
    pub fn covers_prefix(&self, prefix: &str) -> bool {
        self.is_whole() || self.parts().any(|part| part.ends_with('/') && prefix.starts_with(part))
    }

    /// Whether this scope covers every resource that `other` covers.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.is_whole() || !other.is_whole() && other.parts().all(|part| self.covers(part))
    }

    /// Whether the scope covers at least one name that starts with `prefix`.
    #[must_use]
    pub fn meets_prefix(&self, prefix: &str) -> bool {
        self.covers_prefix(prefix) || self.parts().any(|part| part.starts_with(prefix))
    }

    /// Whether the scope covers every resource of a domain.
    ///
    /// The names in the default domain have no common prefix, so only an unrestricted scope covers
    /// it.
    #[must_use]
    pub fn covers_domain(&self, domain: &str) -> bool {
        self.is_whole() || domain != DEFAULT_DOMAIN && self.covers_prefix(&format!("{domain}/"))
    }

    /// The first part of the scope that sorts after `name`. A scan that meets a name outside of the
    /// scope continues there.
    pub(crate) fn next_after(&self, name: &str) -> Option<&str> {
        self.parts().find(|part| *part > name)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.parts().map(|part| format!("`{part}`")).collect();
        f.write_str(&if self.is_whole() { "everything".to_owned() } else { parts.join(", ") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_ends_at_a_slash_or_names_one_resource() {
        let scope = Scope::of(["pay/", "jobs/nightly", "default/", "eu/a/"].map(String::from));
        for name in ["pay/", "pay/1", "pay/a/b", "jobs/nightly"] {
            assert!(scope.covers(name), "{name}");
        }
        for name in ["pay", "payments/1", "Pay/1", "/pay/1", "jobs/nightly/1", "jobs/nightly2"] {
            assert!(!scope.covers(name), "{name}");
        }
        let domains = ["pay", "jobs", "eu", "default"];
        assert_eq!(domains.map(|domain| scope.covers_domain(domain)), [true, false, false, false]);
        let prefixes = ["", "pa", "pay/x", "jobs/n", "jobs/nightly/", "x"];
        assert_eq!(
            prefixes.map(|it| scope.meets_prefix(it)),
            [true, true, true, true, false, false]
        );
        assert!(Scope::default().covers("x") && !Scope::of([]).covers("x"));
    }
}
