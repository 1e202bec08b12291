//! The resources that a caller may use or see.

use crate::name::DEFAULT_DOMAIN;
use std::fmt;
use std::sync::Arc;

/// All resources, or those of some parts. A part that ends with a slash has all names that start
/// with it. Any other is the name of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Scope(Option<Arc<[String]>>);

impl Scope {
    /// Exactly these parts.
    pub fn of(parts: impl IntoIterator<Item = String>) -> Self {
        let mut parts: Vec<_> = parts.into_iter().collect();
        parts.sort();
        parts.dedup();
        Self(Some(parts.into()))
    }

    /// Whether it has all resources.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.is_none()
    }

    /// The parts, in order; none if it is whole.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|parts| parts.iter()).map(String::as_str)
    }

    /// Whether it has this resource.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        self.covers_prefix(name) || self.parts().any(|part| part == name)
    }

    /// Whether it has every resource that starts with `prefix`.
    #[must_use]
    pub fn covers_prefix(&self, prefix: &str) -> bool {
        self.is_whole() || self.parts().any(|part| part.ends_with('/') && prefix.starts_with(part))
    }

    /// Whether it has every resource of `other`.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.is_whole() || !other.is_whole() && other.parts().all(|part| self.covers(part))
    }

    /// Whether it has any resource that starts with `prefix`.
    #[must_use]
    pub fn meets_prefix(&self, prefix: &str) -> bool {
        self.covers_prefix(prefix) || self.parts().any(|part| part.starts_with(prefix))
    }

    /// Whether it has every resource of a domain. The default domain has names without any prefix.
    #[must_use]
    pub fn covers_domain(&self, domain: &str) -> bool {
        self.is_whole() || domain != DEFAULT_DOMAIN && self.covers_prefix(&format!("{domain}/"))
    }

    /// Where its names go on after one that it does not have.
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
