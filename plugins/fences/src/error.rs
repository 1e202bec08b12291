//! The errors of the `leasehold fence` commands. The *store* is the PostgreSQL or Redis server.

/// Why an operation on a store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Invalid input: an address, a statement or a certificate file.
    #[error("{0}")]
    Usage(String),
    /// The store cannot be reached, or went away.
    #[error("{0}")]
    Unreachable(String),
    /// The store answered with an error, or is in a state in which the command must not go on.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// The stable error code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Usage(_) => "usage",
            Self::Unreachable(_) => "store_unavailable",
            Self::Refused(_) => "store_refused",
        }
    }

    /// Prefixes the message with the failed step.
    #[must_use]
    pub(crate) fn during(self, what: &str) -> Self {
        match self {
            Self::Usage(why) => Self::Usage(format!("{what}: {why}")),
            Self::Unreachable(why) => Self::Unreachable(format!("{what}: {why}")),
            Self::Refused(why) => Self::Refused(format!("{what}: {why}")),
        }
    }
}
