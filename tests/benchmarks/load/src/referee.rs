//! Checks token order and exclusion of one lock, as its clients see them.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use anyhow::ensure;

/// So many first grants are held long enough for a wrong second grant to arrive. They fit into the
/// warm-up.
const LONG_HOLDS: u64 = 16;
const LONG_HOLD: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(crate) struct Referee {
    token: AtomicU64,
    held: AtomicBool,
    holds: AtomicU64,
}

impl Referee {
    pub(crate) fn granted(&self, token: u64) -> anyhow::Result<()> {
        let last = self.token.swap(token, Relaxed);
        ensure!(!self.held.load(Relaxed), "token {token} was granted while {last} held the lock");
        ensure!(token > last, "token {token} was granted after token {last}");
        Ok(())
    }

    /// Holds the lock while the other clients read what has arrived for them.
    pub(crate) async fn hold(&self) {
        self.held.store(true, Relaxed);
        if self.holds.fetch_add(1, Relaxed) < LONG_HOLDS {
            tokio::time::sleep(LONG_HOLD).await;
        }
        tokio::task::yield_now().await;
        self.held.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_must_rise() {
        let referee = Referee::default();
        let accepted = [3, 7, 7, 5].map(|token| referee.granted(token).is_ok());
        assert_eq!(accepted, [true, true, false, false]);
    }

    #[tokio::test]
    async fn a_grant_during_a_hold_is_a_breach() {
        let referee = Referee::default();
        for n in 1..=LONG_HOLDS + 1 {
            referee.granted(2 * n).expect("the lock is free");
            let second = async { referee.granted(2 * n + 1) };
            assert!(tokio::join!(biased; referee.hold(), second).1.is_err());
        }
    }
}
