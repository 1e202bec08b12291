//! What the id of a cluster tells about its origin.
//!
//! Like a UUID, a cluster id has fields. These facts are in the id, and not in the catalog (the
//! replicated store of policies and credentials), for two reasons. A cluster may grant locks before
//! it can write to the catalog. And nodes of every release already tell their cluster id to anybody
//! who asks, both at their URL and at their peer address.
//!
//! | bytes | hold |
//! | --- | --- |
//! | 0–3 | random bits |
//! | 4–7 | the family: drawn by a bootstrap, and kept by each restore and recovery |
//! | 8 | the generation: the number of those restores and recoveries |
//! | 9–11 | the mark of the [`Founder`] |
//! | 12–15 | the mark of a cluster that begins with the token jump on, or else random bits |
//!
//! A *mark* is a fixed value by which a field is recognised. The *founder* is the first cluster of
//! a family. With the *token jump* on, fencing tokens leap ahead when the nodes may have restarted
//! on old data.
//!
//! An id that an earlier release drew has random bits in bytes 9–11. Such a cluster counts as the
//! first of its own family, with an unknown founder.

use crate::runtime;
use leasehold_core::ClusterId;

/// The marks in a cluster id are arbitrary values. They must never change, because existing ids
/// contain them.
const NEW_FOUNDER_MARK: [u8; 3] = [0x1e, 0xa5, 0xe0];
const UNKNOWN_FOUNDER_MARK: [u8; 3] = [0x1e, 0xa5, 0xe1];
const JUMP_MARK: u32 = 5;

/// How the first cluster of a family came to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Founder {
    /// The first cluster was bootstrapped from empty nodes.
    New,
    /// The first cluster's origin is unknown, so it may have been restored from any other cluster.
    Unknown,
}

/// The ancestry of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lineage {
    family: u32,
    generation: u8,
    founder: Founder,
}

impl Lineage {
    /// The lineage of a cluster that is bootstrapped.
    pub(crate) fn new() -> Self {
        Self { family: runtime::random() as u32, generation: 0, founder: Founder::New }
    }

    /// The lineage of a cluster that is restored or recovered from the data of `parent`. `parent`
    /// is `None` if the data is so damaged that its cluster id is lost.
    pub(crate) fn child_of(parent: Option<ClusterId>) -> Self {
        match parent.map(Self::of) {
            Some(parent) => Self { generation: parent.generation.saturating_add(1), ..parent },
            None => Self { founder: Founder::Unknown, ..Self::new() },
        }
    }

    pub(crate) fn of(id: ClusterId) -> Self {
        let family = (id.0 >> u64::BITS) as u32;
        let [generation, mark @ ..] = ((id.0 >> u32::BITS) as u32).to_be_bytes();
        match mark {
            NEW_FOUNDER_MARK => Self { family, generation, founder: Founder::New },
            UNKNOWN_FOUNDER_MARK => Self { family, generation, founder: Founder::Unknown },
            _ => Self { family, generation: 0, founder: Founder::Unknown },
        }
    }

    /// Whether this cluster may have been created to replace the cluster `other`.
    ///
    /// Within a family, that holds for a later generation, and also for the same generation: a
    /// restored cluster that is lost before its first backup is replaced from its parent's backup
    /// again. A cluster of another family may be a replacement only if its origin is unknown.
    pub(crate) fn may_succeed(self, other: Self) -> bool {
        if self.family == other.family {
            self.generation >= other.generation
        } else {
            self.founder == Founder::Unknown
        }
    }

    /// Draws the id of a cluster with this lineage, which begins with the token jump off.
    pub(crate) fn draw_id(self) -> ClusterId {
        let mut bytes = runtime::random().to_be_bytes();
        bytes[4..8].copy_from_slice(&self.family.to_be_bytes());
        bytes[8] = self.generation;
        bytes[9..12].copy_from_slice(match self.founder {
            Founder::New => &NEW_FOUNDER_MARK,
            Founder::Unknown => &UNKNOWN_FOUNDER_MARK,
        });
        // Clear the lowest bit. `JUMP_MARK` is odd, so the random bits can then never equal it by
        // chance.
        ClusterId(u128::from_be_bytes(bytes) & !1)
    }
}

pub(crate) fn has_jump_mark(id: ClusterId) -> bool {
    id.0 as u32 == JUMP_MARK
}

pub(crate) fn with_jump_mark(id: ClusterId) -> ClusterId {
    ClusterId((id.0 & !u128::from(u32::MAX)) | u128::from(JUMP_MARK))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_EARLIER_RELEASE: ClusterId = ClusterId(0x9c41_07d3_5be2_66f0_8a17_c2d9_0000_0005);

    fn child(parent: ClusterId) -> ClusterId {
        with_jump_mark(Lineage::child_of(Some(parent)).draw_id())
    }

    fn may_succeed(rival: ClusterId, own: ClusterId) -> bool {
        Lineage::of(rival).may_succeed(Lineage::of(own))
    }

    #[test]
    fn descendants_and_siblings_may_be_successors_but_ancestors_and_strangers_may_not() {
        let stranger = Lineage::new().draw_id();
        let orphan = Lineage::child_of(None).draw_id();
        for founder in [Lineage::new().draw_id(), OF_EARLIER_RELEASE] {
            let line: Vec<_> =
                std::iter::successors(Some(founder), |it| Some(child(*it))).take(300).collect();
            for (nth, own) in line.iter().enumerate() {
                assert!(line[nth + 1..].iter().all(|later| may_succeed(*later, *own)));
                assert!(!line[..nth.min(255)].iter().any(|earlier| may_succeed(*earlier, *own)));
                assert!(may_succeed(child(*own), child(*own)));
                assert!(may_succeed(orphan, *own) && may_succeed(child(orphan), *own));
                assert!(!may_succeed(stranger, *own) && !may_succeed(child(stranger), *own));
            }
        }
        assert!(may_succeed(OF_EARLIER_RELEASE, stranger));
        assert!(may_succeed(child(OF_EARLIER_RELEASE), stranger));
    }
}
