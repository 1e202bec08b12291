//! Whom a binding or a back-test refuses: one row for each caller and reason.

use super::likeness::{Likeness, TraitCounts, hash};
use super::recording::REDACTED;
use leasehold_util::name_form::{ANY, common_name};
use leasehold_wire::api::RefusedRequest;
use std::cmp::Reverse;

/// So many rows with full notes fit into a report to the leader.
const ROWS_MAX: usize = 50;
/// A few numbered workers are worth naming. More of them share a row.
const ALIKE_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct RefusalList {
    rows: Vec<Row>,
    /// The refused requests that are in no row.
    pub more: u64,
}

#[derive(Debug)]
struct Row {
    refused: RefusedRequest,
    /// A hash of the verdict and its code. The words are left out, since they may quote the request.
    reason: u64,
    likeness: Likeness,
}

impl Row {
    fn new(refused: RefusedRequest) -> Self {
        let said = refused.outcome.as_ref();
        let reason = hash(said.map(|said| (said.verdict as usize, &said.code)));
        let likeness =
            Likeness::new(&refused.principal, &refused.client_id, &refused.resource, reason);
        Self { refused, reason, likeness }
    }

    fn key(&self) -> (u64, &str, &str) {
        (self.reason, &self.refused.principal, &self.refused.client_id)
    }

    /// Whether the row can stand for many clients. Then only the locks tell their jobs apart.
    fn is_shared(&self) -> bool {
        self.refused.client_id.contains(ANY) || self.refused.client_id == REDACTED
    }

    fn absorb(&mut self, other: RefusedRequest) {
        let own = &mut self.refused;
        own.count += other.count;
        if own.client_id != other.client_id {
            own.client_id = common_name(&own.client_id, &other.client_id);
        }
        // The first failure stays, since later ones may only say that the caller is blocked.
        if other.at >= own.at {
            own.at = other.at;
            own.resource = other.resource;
            own.outcome = other.outcome;
        }
    }
}

impl RefusalList {
    /// Adds a request or another node's row, whatever its age.
    pub(super) fn add(&mut self, refused: RefusedRequest) {
        let new = Row::new(refused);
        if !new.is_shared()
            && let Some(own) = self.rows.iter_mut().find(|row| row.key() == new.key())
        {
            own.absorb(new.refused);
            return;
        }
        let likeness = new.likeness;
        self.rows.push(new);
        self.join_alike(likeness);
        if self.rows.len() > ROWS_MAX {
            self.drop_commonest();
        }
    }

    fn join_alike(&mut self, likeness: Likeness) {
        let alike = || self.rows.iter().filter(|row| row.likeness == likeness);
        if alike().count() <= ALIKE_MAX && !alike().any(Row::is_shared) {
            return;
        }
        let alike = self.rows.extract_if(.., |row| row.likeness == likeness);
        let joined = alike.reduce(|mut first, next| {
            first.absorb(next.refused);
            first
        });
        self.rows.extend(joined);
    }

    /// Of equal rows the last one goes, so that a stream does not replace those before it.
    fn drop_commonest(&mut self) {
        let counts = TraitCounts::of(self.rows.iter().map(|row| row.likeness));
        let rank = |row: &Row| (counts.commonness(row.likeness), Reverse(row.refused.count));
        let commonest = (0..self.rows.len()).max_by_key(|&index| rank(&self.rows[index]));
        if let Some(index) = commonest {
            self.more += self.rows.remove(index).refused.count;
        }
    }

    /// Newest first.
    pub(super) fn rows(&self) -> Vec<RefusedRequest> {
        let mut rows: Vec<_> = self.rows.iter().rev().map(|row| row.refused.clone()).collect();
        rows.sort_by_key(|row| Reverse(row.at));
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_wire::api::{PolicyOutcome, Time};

    fn request(at: u64, client_id: &str, resource: &str) -> RefusedRequest {
        RefusedRequest {
            at: Time(at),
            count: 1,
            resource: resource.to_owned(),
            client_id: client_id.to_owned(),
            principal: String::new(),
            outcome: None,
            failure: None,
        }
    }

    fn lines(refused: &RefusalList) -> Vec<String> {
        let line =
            |row: RefusedRequest| format!("{} {} {}", row.count, row.client_id, row.resource);
        refused.rows().into_iter().map(line).collect()
    }

    #[test]
    fn a_busy_client_or_a_stream_of_new_ones_takes_one_row() {
        for (job, busy, shown) in [
            ("payroll", "shop", "shop"),
            ("web1/7", "web1/#0", "web1/*"),
            (REDACTED, REDACTED, REDACTED),
        ] {
            let mut refused = RefusalList::default();
            refused.add(request(0, job, "pay/salaries"));
            for n in 1..=500_u64 {
                refused.add(request(n, &busy.replace('#', &n.to_string()), &format!("pay/{n}")));
            }
            let expected = [format!("500 {shown} pay/500"), format!("1 {job} pay/salaries")];
            assert_eq!(lines(&refused), expected);
        }
    }

    #[test]
    fn another_principal_or_reason_takes_another_row() {
        let mut refused = RefusalList::default();
        let outcome = Some(PolicyOutcome::default());
        refused.add(request(1, "w", "a"));
        refused.add(RefusedRequest { principal: "p".into(), ..request(2, "w", "a") });
        refused.add(RefusedRequest { outcome, ..request(3, "w", "a") });
        assert_eq!(lines(&refused), ["1 w a"; 3]);
    }

    #[test]
    fn a_full_list_keeps_the_rare_job_and_counts_what_it_drops() {
        let mut refused = RefusalList::default();
        for n in 1..=200 {
            refused.add(request(1, &"x".repeat(n), "pay/1"));
            if n == 100 {
                refused.add(request(0, "payroll", "pay/salaries"));
            }
        }
        assert_eq!(lines(&refused)[ROWS_MAX - 1], "1 payroll pay/salaries");
        assert_eq!(refused.more, 151);
    }
}
