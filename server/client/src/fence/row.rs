//! What a fence stores for one resource (its [`Row`]), and the rule by which a token changes that.
//!
//! The rule does no I/O, so the in-memory fence and both redb fences share it. A token below the
//! highest token seen, called T_max, is refused. Any other token becomes the new T_max.
//!
//! A newer token is first recorded, and only then waits for the writes of older tokens to end. If
//! the process crashes during that wait, the row must show that the wait was not over. That is the
//! purpose of [`Row::cleared`]. Without it, the restarted process would admit T_max at once, while
//! older writes may still be in flight.

use super::Refused;

/// The largest valid token. It is the largest integer that every JSON parser reads exactly.
pub(super) const TOKEN_MAX: u64 = (1 << 53) - 1;

/// The longest resource, in bytes of UTF-8.
const RESOURCE_BYTES_MAX: usize = 512;

/// The fence's state for one resource. All fields are 0 if no token was seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Row {
    /// The highest token seen, T_max.
    pub(super) token: u64,
    /// The highest token that has written under [`Usage::Once`](super::Usage::Once).
    pub(super) used: u64,
    /// The highest token for which all writes with older tokens are known to have ended.
    pub(super) cleared: u64,
}

/// A request to record a token in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) token: u64,
    /// Whether to mark the token as cleared, because no write with an older token is in flight.
    pub(super) clear: bool,
    /// Whether the token may write only once, and this change records that one use.
    pub(super) use_up: bool,
}

/// Why a change was not made: its token is below T_max (`highest`), or has used its one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    Stale { highest: u64 },
    Used { highest: u64 },
}

impl Row {
    /// The row to assume for a resource that has no stored row.
    ///
    /// To bound its size, a fence deletes the rows with the lowest tokens, and keeps only the
    /// highest deleted token, the *floor*. This resource's row may have been among them. So we
    /// assume the worst: the resource has seen the floor, that token is used up, and older writes
    /// may be in flight.
    pub(super) const fn at_floor(floor: u64) -> Self {
        Self { token: floor, used: floor, cleared: 0 }
    }

    /// T_max, if any token was seen.
    pub(super) const fn highest(self) -> Option<u64> {
        if self.token == 0 { None } else { Some(self.token) }
    }

    /// Applies the fencing rule, and returns the row after the change.
    pub(super) fn changed(self, change: Change) -> Result<Self, Rejection> {
        let Change { token, clear, use_up } = change;
        if token < self.token {
            return Err(Rejection::Stale { highest: self.token });
        }
        if use_up && token <= self.used {
            return Err(Rejection::Used { highest: self.token });
        }
        Ok(Self {
            token,
            used: if use_up { token } else { self.used },
            cleared: if clear { token } else { self.cleared },
        })
    }

    /// Combines two versions of the same row into the most recent state. Each field only ever
    /// rises, so it does not matter which version is newer.
    pub(super) fn merged(self, other: Self) -> Self {
        Self {
            token: self.token.max(other.token),
            used: self.used.max(other.used),
            cleared: self.cleared.max(other.cleared),
        }
    }
}

impl Rejection {
    pub(super) fn refused(self, resource: &str, token: u64) -> Refused {
        let resource = resource.to_owned();
        match self {
            Self::Stale { highest } => Refused::Stale { resource, token, highest },
            Self::Used { highest } => Refused::Used { resource, token, highest },
        }
    }
}

/// Refuses a resource name that the lock service would refuse too.
pub(super) fn check_resource(resource: &str) -> Result<(), Refused> {
    let detail = if resource.is_empty() {
        "the resource must not be empty".to_owned()
    } else if resource.len() > RESOURCE_BYTES_MAX {
        format!("the resource must have at most {RESOURCE_BYTES_MAX} bytes of UTF-8")
    } else if resource.chars().any(char::is_control) {
        "the resource must not contain control characters".to_owned()
    } else {
        return Ok(());
    };
    Err(Refused::Invalid { detail })
}

/// Refuses a resource name or a token that the lock service cannot have issued.
pub(super) fn check(resource: &str, token: u64) -> Result<(), Refused> {
    check_resource(resource)?;
    if (1..=TOKEN_MAX).contains(&token) {
        return Ok(());
    }
    let detail = format!("the token must be from 1 to {TOKEN_MAX}, not {token}");
    Err(Refused::Invalid { detail })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAISE: Change = Change { token: 34, clear: false, use_up: false };

    #[test]
    fn a_token_is_stale_below_t_max_only() {
        let row = Row { token: 34, used: 0, cleared: 34 };
        assert_eq!(
            row.changed(Change { token: 33, ..RAISE }),
            Err(Rejection::Stale { highest: 34 })
        );
        assert_eq!(row.changed(RAISE), Ok(row));
        assert_eq!(row.changed(Change { token: 35, ..RAISE }), Ok(Row { token: 35, ..row }));
    }

    #[test]
    fn a_token_is_used_once() {
        let once = Change { use_up: true, ..RAISE };
        let row = Row::default().changed(once).expect("new");
        assert_eq!(row.changed(once), Err(Rejection::Used { highest: 34 }));
        assert_eq!(row.changed(RAISE), Ok(row), "many writes are not stopped by one");
        assert!(row.changed(Change { token: 35, ..once }).is_ok());
    }

    #[test]
    fn at_the_floor_the_same_token_writes_on_and_a_strict_one_does_not() {
        let row = Row::at_floor(34);
        assert!(row.changed(RAISE).is_ok());
        assert!(row.changed(Change { use_up: true, ..RAISE }).is_err());
        assert!(row.changed(Change { token: 33, ..RAISE }).is_err());
        assert_eq!((Row::at_floor(0).highest(), row.highest()), (None, Some(34)));
    }

    #[test]
    fn what_no_service_issued_is_refused() {
        for token in [0, TOKEN_MAX + 1, u64::MAX] {
            assert_eq!(check("a", token).expect_err("no token").code(), "invalid_request");
        }
        for resource in ["", "a\nb", "\u{85}", &"x".repeat(513)] {
            assert_eq!(check(resource, 1).expect_err("no name").code(), "invalid_request");
        }
        check(&"x".repeat(512), 1).expect("legal");
        check("é/ 🔒", TOKEN_MAX).expect("legal");
    }
}
