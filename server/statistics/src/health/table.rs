//! A map of limited size, in which many similar names cannot displace a rare one.
//!
//! Each row belongs to a domain and to a *job*: the requests whose lock and client names differ
//! only in numbers and ids. Once a second, a *trim* cuts the table down to [`KEPT`] rows, which it
//! picks round robin among the domains and jobs. A request never evicts a row, so it never has to
//! sort the table. Between two trims the table can grow into *spare* rows, of which each domain and
//! each job gets only a part.

use crate::keys::job;
use leasehold_core::{ClientId, ResourceName};
use leasehold_util::name_form::hash_form;
use std::cmp::Reverse;
use std::collections::HashMap;

/// How many rows a trim keeps. A trim sorts up to twice as many, which does not hold up requests
/// for long.
pub(super) const KEPT: usize = 512;
pub(super) const ROWS_MAX: usize = 2 * KEPT;
/// Between two trims, one domain gets at most a quarter of the spare rows.
const NEW_PER_DOMAIN: usize = KEPT / 4;
/// Between two trims, one job gets at most a quarter of its domain's spare rows.
const NEW_PER_JOB: usize = NEW_PER_DOMAIN / 4;

/// The hashes of a row's domain and job, without the numbers and ids in their names.
#[derive(Clone, Copy)]
pub(super) struct RowGroups {
    domain: u64,
    pub(super) job: u64,
}

impl RowGroups {
    pub(super) fn of(resource: &ResourceName, client: &ClientId) -> Self {
        Self { domain: hash_form(resource.domain()), job: job(resource, Some(client)) }
    }
}

struct Row<T> {
    groups: RowGroups,
    value: T,
}

pub(super) struct Table<T> {
    rows: HashMap<u64, Row<T>>,
    /// The spare rows that each domain and each job has taken since the last trim.
    taken: HashMap<u64, usize>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: HashMap::new(), taken: HashMap::new() }
    }
}

impl<T> Table<T> {
    /// Finds or adds a row. `None` if there is no room for it.
    pub(super) fn entry(
        &mut self,
        key: u64,
        groups: impl FnOnce() -> RowGroups,
        new: impl FnOnce() -> T,
    ) -> Option<&mut T> {
        if self.rows.contains_key(&key) {
            return self.rows.get_mut(&key).map(|row| &mut row.value);
        }
        let groups = groups();
        if self.rows.len() >= KEPT && !self.take_spare_row(groups) {
            return None;
        }
        let row = self.rows.entry(key).or_insert_with(|| Row { groups, value: new() });
        Some(&mut row.value)
    }

    fn take_spare_row(&mut self, groups: RowGroups) -> bool {
        let taken = |by: u64| self.taken.get(&by).copied().unwrap_or(0);
        let has_room = self.rows.len() < ROWS_MAX
            && taken(groups.job) < NEW_PER_JOB
            && taken(groups.domain) < NEW_PER_DOMAIN;
        if has_room {
            *self.taken.entry(groups.job).or_default() += 1;
            *self.taken.entry(groups.domain).or_default() += 1;
        }
        has_room
    }

    pub(super) fn remove(&mut self, key: u64) {
        self.rows.remove(&key);
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.rows.values().map(|row| &row.value)
    }

    /// All rows, in the order in which a trim would keep them.
    pub(super) fn ranked(&self, weight: impl Fn(&T) -> u64) -> Vec<&T> {
        self.rank(weight).into_iter().map(|(_, row)| &row.value).collect()
    }

    /// Drops the rows that are not live, and then the lowest-ranked rows beyond [`KEPT`].
    pub(super) fn trim(&mut self, is_live: impl Fn(&T) -> bool, weight: impl Fn(&T) -> u64) {
        self.taken.clear();
        self.rows.retain(|_, row| is_live(&row.value));
        if self.rows.len() > KEPT {
            let surplus: Vec<u64> = self.rank(weight)[KEPT..].iter().map(|(key, _)| *key).collect();
            for key in surplus {
                self.remove(key);
            }
        }
    }

    /// Orders the rows round robin among the domains, and within a domain among its jobs. A job's
    /// rows are in the order of their `weight`, highest first.
    fn rank(&self, weight: impl Fn(&T) -> u64) -> Vec<(u64, &Row<T>)> {
        let mut rows: Vec<_> = self.rows.iter().map(|(key, row)| (*key, row)).collect();
        rows.sort_by_cached_key(|(_, row)| Reverse(weight(&row.value)));
        let rows = in_turns(rows, |(_, row)| row.groups.job);
        in_turns(rows, |(_, row)| row.groups.domain)
    }
}

/// The first item of each group, then the second of each, and so on.
fn in_turns<T>(items: Vec<T>, group: impl Fn(&T) -> u64) -> Vec<T> {
    let mut seen = HashMap::<u64, usize>::new();
    let mut turns = Vec::with_capacity(items.len());
    for item in items {
        let turn = seen.entry(group(&item)).or_default();
        *turn += 1;
        turns.push((*turn, item));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, item)| item).collect()
}
