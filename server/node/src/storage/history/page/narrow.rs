//! The conditions on a page of ended grants, and the range of tokens to which they narrow the
//! search in each *partition*, the part of the history file that holds the records of one period.
//!
//! Tokens rise with the time at which a grant began, while partitions are filled in the order in
//! which grants ended. So a search for the grants that were valid at some time can skip the
//! partitions that end before it. In the other partitions, it needs only the tokens up to the last
//! one granted by then.

use crate::codec;
use crate::storage::fatal::AnyError;
use crate::storage::history::tables::{Partition, client_key};
use leasehold_core::command::EndedHow;
use leasehold_core::outcome::GrantRecord;
use leasehold_core::{ClientId, Scope};
use redb::ReadableTable as _;
use std::ops::Range;

/// Further conditions on the grants of a page, besides the `Filter` that selects the index.
#[derive(Debug, Default)]
pub(crate) struct Narrow {
    /// Only grants of the resources in this scope.
    pub(crate) scope: Scope,
    /// Only grants of the resources whose names start with this.
    pub(crate) prefix: Option<String>,
    /// Only grants of this client.
    pub(crate) client: Option<ClientId>,
    /// Only grants that were valid at this instant or later.
    pub(crate) from_ms: Option<u64>,
    /// Only grants that were valid at this instant or earlier.
    pub(crate) to_ms: Option<u64>,
    /// Only grants that ended in this way, such as by release or by expiry.
    pub(crate) how: Option<EndedHow>,
}

impl Narrow {
    pub(in crate::storage::history) fn matches(&self, record: &GrantRecord) -> bool {
        self.scope.covers(record.grant.resource.as_str())
            && self.prefix.as_ref().is_none_or(|it| record.grant.resource.as_str().starts_with(it))
            && self.client.as_ref().is_none_or(|client| record.grant.owner.client == *client)
            && self.from_ms.is_none_or(|from_ms| record.ended_at_ms > from_ms)
            && self.to_ms.is_none_or(|to_ms| record.grant.granted_at_ms <= to_ms)
            && self.how.is_none_or(|how| record.how == how)
    }

    /// A range of tokens below `below` that contains every match in the partition.
    pub(in crate::storage::history) fn tokens(
        &self,
        partition: &Partition,
        below: u64,
    ) -> Result<Range<u64>, AnyError> {
        let mut tokens =
            *partition.tokens.start()..below.min(partition.tokens.end().saturating_add(1));
        if let Some(from_ms) = self.from_ms
            && partition.by_time.last()?.is_none_or(|(key, _)| key.value().0 <= from_ms)
        {
            return Ok(0..0);
        }
        if let Some(to_ms) = self.to_ms {
            tokens.end = first_granted_after(partition, tokens.clone(), to_ms)?;
        }
        if let Some(client) = self.client.as_ref().filter(|_| !tokens.is_empty()) {
            let hash = client_key(client);
            let rows = partition.by_client.range((hash, tokens.start)..(hash, tokens.end))?;
            let mut own = rows.map(|row| row.map(|(key, _)| key.value().1));
            let Some(first) = own.next().transpose()? else { return Ok(0..0) };
            tokens = first..own.next_back().transpose()?.unwrap_or(first) + 1;
        }
        Ok(tokens)
    }
}

/// Finds by binary search the bound in `tokens` below which the partition's grants began at or
/// before `at_ms`.
///
/// It probes the lowest token first. In most partitions even that grant began later, which ends the
/// search at once.
fn first_granted_after(
    partition: &Partition,
    mut tokens: Range<u64>,
    at_ms: u64,
) -> Result<u64, AnyError> {
    let mut probe = tokens.start;
    while !tokens.is_empty() {
        match partition.records.range(probe..tokens.end)?.next().transpose()? {
            Some((token, row))
                if codec::decode_record(row.value())?.grant.granted_at_ms <= at_ms =>
            {
                tokens.start = token.value() + 1;
            }
            _ => tokens.end = probe,
        }
        probe = tokens.start.midpoint(tokens.end);
    }
    Ok(tokens.end)
}
