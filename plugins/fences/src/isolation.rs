//! The isolation levels of PostgreSQL at which `fence test` can run its races.

/// The isolation level of every transaction of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// The default of PostgreSQL.
    ReadCommitted,
    /// Snapshots.
    RepeatableRead,
    /// Snapshots with anomaly detection.
    Serializable,
}

impl Isolation {
    /// All three.
    pub const ALL: [Self; 3] = [Self::ReadCommitted, Self::RepeatableRead, Self::Serializable];

    /// The name in SQL.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
        }
    }
}
