//! The parts of the load that a policy reads. The others are not gathered for it.

use crate::catalog::builtin_name;
use leasehold_wire::api::policy::{SettingValue, Settings};

/// Some parts of a request's load. The default is all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadParts {
    /// The grants and the waiters of the client, or of its group.
    pub counts: bool,
    /// The queue and the holders of the resource, and the figures of the node.
    pub pressure: bool,
}

impl Default for LoadParts {
    fn default() -> Self {
        Self::ALL
    }
}

impl LoadParts {
    pub(crate) const NONE: Self = Self { counts: false, pressure: false };
    pub(crate) const ALL: Self = Self { counts: true, pressure: true };
    const COUNTS: Self = Self { counts: true, pressure: false };
    const PRESSURE: Self = Self { counts: false, pressure: true };

    /// What the module with this digest may read. Only of a built-in policy is that known.
    ///
    /// `ttl-limits` reads the holders in the export of version 0.1.0, which this host never calls for it.
    pub(crate) fn read_by(sha256: &str, settings: &Settings) -> Self {
        match builtin_name(sha256) {
            Some(
                "allow-list" | "hours" | "priority-class" | "required-metadata" | "ttl-limits",
            ) => Self::NONE,
            Some("client-quota") => Self::COUNTS,
            Some("load-shedding") => Self::PRESSURE,
            Some("cel") => settings.values().map(Self::named_in).fold(Self::NONE, Self::union),
            _ => Self::ALL,
        }
    }

    /// A rule can reach the load only by its name. Any use that is not plainly of a count reads all.
    fn named_in(setting: &SettingValue) -> Self {
        let rules = match setting {
            SettingValue::Text(rule) => std::slice::from_ref(rule),
            SettingValue::Texts(rules) => rules,
            SettingValue::Flag(_) | SettingValue::Int(_) => &[],
        };
        let uses = rules.iter().flat_map(|rule| rule.split("load").skip(1));
        let part = |rest: &str| if rest.starts_with(".client_") { Self::COUNTS } else { Self::ALL };
        uses.map(part).fold(Self::NONE, Self::union)
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self { counts: self.counts || other.counts, pressure: self.pressure || other.pressure }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.union(other) == self
    }
}
