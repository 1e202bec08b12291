//! Reads one index of the history across all partitions, as a single sorted sequence.
//!
//! Each *partition* holds the records of one period, and has its own indexes. This is a k-way
//! merge: it keeps the next row of each partition, and returns the lowest or the highest of these.

use super::tables::{Key, Partition};
use redb::{Range, StorageError, Value};

/// The type of an index's values. It borrows nothing from the database, so a value can be kept
/// after its row has been read.
pub(super) trait IndexValue: for<'a> Value<SelfType<'a> = Self> + 'static {}

impl<V: for<'a> Value<SelfType<'a> = V> + 'static> IndexValue for V {}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Ascending,
    Descending,
}

pub(super) struct Merged<'p, V: IndexValue> {
    order: Order,
    pub(super) sources: Vec<Source<'p, V>>,
}

/// The rows of one partition that the merge has yet to return. `head` is the next one, which has
/// already been read, and `rows` yields those after it.
pub(super) struct Source<'p, V: IndexValue> {
    pub(super) partition: &'p Partition,
    pub(super) rows: Range<'p, Key, V>,
    pub(super) head: (Key, V),
}

impl<'p, V: IndexValue> Merged<'p, V> {
    pub(super) fn new(
        order: Order,
        ranges: impl Iterator<Item = Result<(&'p Partition, Range<'p, Key, V>), StorageError>>,
    ) -> Result<Self, StorageError> {
        let mut sources = Vec::new();
        for range in ranges {
            let (partition, mut rows) = range?;
            if let Some(head) = advance(&mut rows, order)? {
                sources.push(Source { partition, rows, head });
            }
        }
        Ok(Self { order, sources })
    }

    pub(super) fn next(&mut self) -> Result<Option<(&'p Partition, Key, V)>, StorageError> {
        let heads = self.sources.iter().enumerate().map(|(at, source)| (source.head.0, at));
        let first = match self.order {
            Order::Ascending => heads.min(),
            Order::Descending => heads.max(),
        };
        let Some((_, at)) = first else { return Ok(None) };
        let source = &mut self.sources[at];
        let partition = source.partition;
        let (key, value) = match advance(&mut source.rows, self.order)? {
            Some(next) => std::mem::replace(&mut source.head, next),
            None => self.sources.swap_remove(at).head,
        };
        Ok(Some((partition, key, value)))
    }
}

fn advance<V: IndexValue>(
    rows: &mut Range<'_, Key, V>,
    order: Order,
) -> Result<Option<(Key, V)>, StorageError> {
    #[cfg(test)]
    super::by_name_tests::count(|work| work.rows += 1);
    let row = match order {
        Order::Ascending => rows.next(),
        Order::Descending => rows.next_back(),
    };
    Ok(row.transpose()?.map(|(key, value)| (key.value(), value.value())))
}
