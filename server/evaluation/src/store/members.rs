//! Notices when a member is removed from the cluster.
//!
//! Each node keeps the requests that it has evaluated in its own memory, so that an operator can
//! try a new policy on them. Those records are lost when their member is removed, so results that
//! rely on them must say that they may be incomplete.

use leasehold_wire::api::Time;

#[derive(Default)]
pub(super) struct Members {
    known: Vec<u64>,
    /// The id of the member that was removed last, and when this node noticed it.
    pub(super) last_removed: Option<(u64, Time)>,
}

impl Members {
    pub(super) fn update(&mut self, present: Vec<u64>, now: Time) {
        if let Some(gone) = self.known.iter().find(|id| !present.contains(id)) {
            self.last_removed = Some((*gone, now));
        }
        self.known = present;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_remembered_with_its_time() {
        let mut members = Members::default();
        members.update(vec![2, 3], Time(1));
        assert_eq!(members.last_removed, None);
        members.update(vec![2, 4], Time(2));
        members.update(vec![2, 4], Time(3));
        assert_eq!(members.last_removed, Some((3, Time(2))));
    }
}
