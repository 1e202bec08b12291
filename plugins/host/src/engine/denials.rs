//! Keeps the full inputs of the requests that one revision of a binding has recently denied or
//! failed on, so that `leasehold policy case` can turn a wrong denial into a test case. A *binding*
//! applies a policy to some locks, and each change of it makes a new *revision*.
//!
//! The list is small. When it is full, it evicts from the largest group of similar denials (see
//! [`Likeness`]), so that a busy client does not push out the denial of a rare job.

use super::likeness::{Likeness, hash};
use crate::catalog::json;
use leasehold_wire::api::DeniedRequest;

const DENIALS_MAX: usize = 20;
/// The limit on the list's size as JSON. A node sends the leader this list and the summary of whom
/// it refused (`refused.rs`), each for two revisions, and all four must fit into one message.
const BYTES_MAX: usize = 24 << 10;

/// The recent denials, oldest first.
#[derive(Debug, Default)]
pub(super) struct Denials(Vec<StoredDenial>);

#[derive(Debug)]
pub(super) struct StoredDenial {
    denial: DeniedRequest,
    likeness: Likeness,
    bytes: usize,
}

impl StoredDenial {
    /// Sets the denial's id, which is a hash of the request.
    ///
    /// The hash leaves out what changes between retries, such as the time and the load, so that a
    /// retry replaces the earlier entry. It also leaves out the names of the locks that the client
    /// holds. Somebody who may see the id but not those names could otherwise guess a name, hash
    /// it, and compare.
    pub(super) fn new(mut denial: DeniedRequest) -> Self {
        let request = &denial.request;
        let code = denial.outcome.as_ref().map(|outcome| &outcome.code);
        let caller = (&request.principal, &request.client_id);
        let asked = (&request.resource, request.mode as u8, request.ttl_ms, &request.metadata.0);
        let id = hash((denial.revision, &denial.occasion, code, caller, asked));
        let likeness =
            Likeness::new(&request.principal, &request.client_id, &request.resource, hash(code));
        denial.id = format!("{:08x}", id as u32);
        Self { bytes: json(&denial).len(), likeness, denial }
    }
}

impl Denials {
    pub(super) fn add(&mut self, new: StoredDenial) {
        if new.bytes > BYTES_MAX {
            return;
        }
        self.0.retain(|kept| kept.denial.id != new.denial.id);
        while !self.has_room_for(&new) {
            self.drop_oldest_of_commonest();
        }
        self.0.push(new);
    }

    fn has_room_for(&self, new: &StoredDenial) -> bool {
        let bytes: usize = self.0.iter().map(|kept| kept.bytes).sum();
        self.0.len() < DENIALS_MAX && bytes + new.bytes <= BYTES_MAX
    }

    /// Evicts the oldest denial of the largest group of similar denials.
    fn drop_oldest_of_commonest(&mut self) {
        let alike =
            |one: &StoredDenial| self.0.iter().filter(|it| it.likeness == one.likeness).count();
        let commonest = (0..self.0.len()).rev().max_by_key(|&index| alike(&self.0[index]));
        self.0.remove(commonest.unwrap_or(0));
    }

    pub(super) fn all(&self) -> Vec<DeniedRequest> {
        self.0.iter().map(|kept| kept.denial.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn kept(client_id: &str, resource: &str, note: &str) -> StoredDenial {
        let request =
            json!({"resource": resource, "client_id": client_id, "metadata": {"note": note}});
        let denial = json!({
            "id": "", "revision": 1, "at": "2027-01-01T00:00:00.000Z", "occasion": "arrival",
            "request": request, "load": {}, "facts": {}, "redacted": false,
        });
        StoredDenial::new(serde_json::from_value(denial).expect("a denial"))
    }

    #[test]
    fn a_flood_keeps_its_newest_within_both_bounds_and_spares_the_rare_job() {
        for (note, count) in [(String::new(), DENIALS_MAX), ("n".repeat(4_000), 6)] {
            let mut denials = Denials::default();
            denials.add(kept("payroll", "pay/salaries", ""));
            for number in (1..=100).flat_map(|number| [number; 3]) {
                denials.add(kept("shop", &format!("pay/{number}"), &note));
            }
            let locks: Vec<_> = denials.all().into_iter().map(|it| it.request.resource).collect();
            let newest = (102 - count..=100).map(|number| format!("pay/{number}"));
            assert_eq!(
                locks,
                Vec::from_iter(["pay/salaries".to_owned()].into_iter().chain(newest))
            );
        }
    }
}
