//! The refusal list, which shows an operator whom a policy has refused, either on real requests or
//! in a *back-test*, a trial on recorded requests.
//!
//! The list has one row for each combination of principal (authenticated identity), client id and
//! reason. A row has a count and the details of its latest request. The list is small, and must
//! still show a rare job when a busy application is refused all the time. Two rules achieve that:
//!
//! - Rows that are *alike* are merged once there are too many of them. Rows are alike if they have
//!   the same principal and reason, and their client ids and lock names differ only in generated
//!   parts such as numbers (see [`Likeness`]). The merged row is *shared* by many clients, and has
//!   a client id such as `web1/*`.
//! - If the list is still too long, the row that has most in common with the other rows is evicted,
//!   and its requests are only counted.

use super::likeness::{Likeness, TraitCounts, hash};
use super::recording::REDACTED;
use leasehold_util::name_form::{ANY, common_name};
use leasehold_wire::api::RefusedRequest;
use std::cmp::Reverse;

/// The most rows. Members send their lists to the leader, and this many rows with notes of full
/// length fit into one message.
const ROWS_MAX: usize = 50;
/// Up to this many rows that are alike stay separate, so that a few numbered workers are listed by
/// name. One more merges them all.
const ALIKE_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct RefusalList {
    rows: Vec<Row>,
    /// The number of refused requests whose rows were evicted.
    pub more: u64,
}

#[derive(Debug)]
struct Row {
    refused: RefusedRequest,
    /// A hash of the verdict and its code. The reason's text is left out, because it may quote the
    /// request, and each request would then get its own row.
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

    /// Whether the row can stand for many clients, because its client id has a wildcard or is
    /// redacted. An equal client id then does not mean the same job, so such rows are merged only
    /// if their lock names are alike too.
    fn is_shared(&self) -> bool {
        self.refused.client_id.contains(ANY) || self.refused.client_id == REDACTED
    }

    /// Merges a request or another row into this row.
    fn absorb(&mut self, other: RefusedRequest) {
        let own = &mut self.refused;
        own.count += other.count;
        if own.client_id != other.client_id {
            own.client_id = common_name(&own.client_id, &other.client_id);
        }
        // Show the latest request, but keep the first `failure` text. Later failures may only say
        // that the caller is blocked, and would hide the original cause.
        if other.at >= own.at {
            own.at = other.at;
            own.resource = other.resource;
            own.outcome = other.outcome;
        }
    }
}

impl RefusalList {
    /// Adds one request, or a row of another node's list. It may be older than the rows in this
    /// list.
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

    /// Merges all rows with this likeness into one, if there are too many or one of them is already
    /// shared.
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

    /// Evicts the row that has most in common with the others, and among those the row with the
    /// fewest requests.
    ///
    /// In a tie, the row that was added last is evicted. Otherwise a stream of new clients would
    /// push out all rows that were there before it.
    fn drop_commonest(&mut self) {
        let counts = TraitCounts::of(self.rows.iter().map(|row| row.likeness));
        let rank = |row: &Row| (counts.commonness(row.likeness), Reverse(row.refused.count));
        let commonest = (0..self.rows.len()).max_by_key(|&index| rank(&self.rows[index]));
        if let Some(index) = commonest {
            self.more += self.rows.remove(index).refused.count;
        }
    }

    /// The rows, with the most recently refused first.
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
