//! The isolation levels of PostgreSQL at which `fence test` can run its races.

/// The isolation level of every transaction of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement sees what was committed before it began. This is PostgreSQL's default.
    ReadCommitted,
    /// The whole transaction sees one snapshot, and fails if it updates a row that has changed
    /// since.
    RepeatableRead,
    /// Like `RepeatableRead`, and the server also fails transactions that could not have run one
    /// after another.
    Serializable,
}

impl Isolation {
    /// Every level, from the weakest to the strictest.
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
