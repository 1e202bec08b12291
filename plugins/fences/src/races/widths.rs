//! The race `token-widths` of `fence test`, which finds a fence that stores tokens in an unsuitable
//! type, such as text, a 32-bit integer or a real.
//!
//! Such a fence works for most tokens, and fails only where they pass a boundary of that type. So
//! each round takes a *crossing*, a pair of consecutive tokens on either side of such a boundary.
//! It checks that the higher token is accepted, and that the lower one is then refused.

use super::count::Count;
use super::holder::{read, seal, write};
use super::lane::{Lane, expect_accepted};
use super::store::{Holder, Session};
use crate::error::Error;

/// The crossings in rising order, each as the older and the newer token. They cross:
///
/// - to one more digit, where a comparison as text goes wrong: `"9" > "10"`;
/// - the limits of signed and unsigned integers of 16 and 32 bits;
/// - 2^24, above which a real cannot hold odd numbers.
///
/// The last pair is near the largest token, 2^53 - 1. It leaves a hundred tokens for the cleanup.
const CROSSINGS: [(u64, u64); 21] = [
    (9, 10),
    (99, 100),
    (999, 1_000),
    (9_999, 10_000),
    (32_767, 32_768),
    (65_535, 65_536),
    (99_999, 100_000),
    (999_999, 1_000_000),
    (9_999_999, 10_000_000),
    (16_777_216, 16_777_217),
    (99_999_999, 100_000_000),
    (999_999_999, 1_000_000_000),
    (2_147_483_647, 2_147_483_648),
    (4_294_967_295, 4_294_967_296),
    (9_999_999_999, 10_000_000_000),
    (99_999_999_999, 100_000_000_000),
    (999_999_999_999, 1_000_000_000_000),
    (9_999_999_999_999, 10_000_000_000_000),
    (99_999_999_999_999, 100_000_000_000_000),
    (999_999_999_999_999, 1_000_000_000_000_000),
    (9_007_199_254_740_890, 9_007_199_254_740_891),
];

/// The resource on which this race runs. The race raises its token almost to the maximum, which
/// makes it useless for real holders. So it is never a resource that the user has named.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WidthsResource {
    pub(crate) resource: String,
    /// The highest token that has been used on this resource.
    pub(crate) token: u64,
    /// The crossings to try, one for each round.
    crossings: &'static [(u64, u64)],
}

impl WidthsResource {
    /// Selects the crossings above `token`, the highest token that the resource may already have
    /// seen.
    pub(crate) fn new(resource: String, token: u64) -> Self {
        let below = CROSSINGS.partition_point(|&(older, _)| older <= token);
        Self { resource, token, crossings: CROSSINGS.split_at(below).1 }
    }

    pub(crate) fn rounds(&self) -> u64 {
        self.crossings.len() as u64
    }
}

impl<S: Session> Lane<S> {
    /// Plays the round for one crossing. The older holder, with the lower token, seals (records its
    /// token in the store), reads and pauses. The newer holder seals, reads and writes. Then the
    /// older holder writes, which must be refused.
    pub(super) async fn widths(&mut self, number: u64, count: &mut Count) -> Result<(), Error> {
        let at = usize::try_from(number).unwrap_or(usize::MAX);
        let Some(&(t, u)) = self.widths_resource.crossings.get(at) else { return Ok(()) };
        self.widths_resource.token = u;
        let [old, new] =
            [t, u].map(|token| Holder { resource: &self.widths_resource.resource, token });
        let first = number == 0;
        let sealed = seal(&mut self.older, old, count).await;
        expect_accepted(tolerate_overflow(sealed, first, &mut self.older, count).await?, count);
        let before = read(&mut self.older, old, count).await?;
        let sealed = seal(&mut self.newer, new, count).await;
        expect_accepted(tolerate_overflow(sealed, first, &mut self.newer, count).await?, count);
        let seen = read(&mut self.newer, new, count).await?;
        let written = write(&mut self.newer, new, seen + 1, count).await;
        let accepted = expect_accepted(
            tolerate_overflow(written, first, &mut self.newer, count).await?,
            count,
        );
        let written = write(&mut self.older, old, before + 1, count).await;
        let stale = tolerate_overflow(written, first, &mut self.older, count).await?;
        let after = read(&mut self.newer, new, count).await?;
        count.balance(accepted, before, after);
        count.through = u64::from(stale).max(count.through);
        if count.denied > 0 || count.through > 0 {
            count.wrong = 1;
            count.crossing = Some((t, u));
        }
        Ok(())
    }
}

/// Turns an error from the store into a refusal, unless this is the `first` round. The same
/// statements have worked with smaller tokens, so the likely cause is a token that overflows its
/// column. That should be reported as a fault of the fence, and not abort the test.
async fn tolerate_overflow(
    outcome: Result<bool, Error>,
    first: bool,
    session: &mut impl Session,
    count: &mut Count,
) -> Result<bool, Error> {
    match outcome {
        Err(Error::Refused(why)) if !first => {
            session.abandon().await?;
            count.refusal.get_or_insert(why);
            Ok(false)
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crossings_rise_and_leave_tokens_above() {
        let mut highest = 0;
        for (older, newer) in CROSSINGS {
            assert!(highest < older && older < newer, "{older} {newer}");
            highest = newer;
        }
        assert!(highest + 100 < 1 << 53);
        for digits in 1..=15 {
            let wider = 10_u64.pow(digits);
            assert!(CROSSINGS.contains(&(wider - 1, wider)), "{wider}");
        }
        for bits in [15, 16, 31, 32] {
            assert!(CROSSINGS.contains(&((1 << bits) - 1, 1 << bits)), "2^{bits}");
        }
    }

    #[test]
    fn a_walk_begins_above_what_was_seen() {
        let rounds = |token| WidthsResource::new("a".to_owned(), token).rounds();
        assert_eq!(rounds(0), CROSSINGS.len() as u64);
        assert_eq!(rounds(9), rounds(0) - 1);
        assert_eq!(rounds(1 << 53), 0);
        assert_eq!(WidthsResource::default().rounds(), 0);
    }
}
