//! A sorted copy-on-write map.
//!
//! A sorted directory points to chunks, each a short sorted vector behind an `Arc`. Cloning the
//! map copies only the directory. The first write to a shared chunk clones that chunk. A snapshot
//! of a million entries thus takes under a millisecond, and a later write copies one chunk.
//!
//! The chunk boundaries depend on the map's history, but callers cannot observe them.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// The most entries in one chunk.
///
/// An insert moves half of a chunk on average, and the split of a chunk moves half of the
/// directory. With this size and a million entries, both cost about the same per insert.
const CHUNK_MAX: usize = 128;
/// A map with this many entries no longer fits the processor's cache, so `count_leading` searches
/// it differently.
const LARGE: usize = 16_384;

type Chunk<K, V> = Arc<Vec<(K, V)>>;

#[derive(Debug, Clone)]
pub(crate) struct CowMap<K, V> {
    /// The entries in key order, split into chunks. No chunk is empty.
    chunks: Vec<Chunk<K, V>>,
    /// The keys that separate the chunks: `bounds[n]` is above all keys of chunk `n`, and at or
    /// below all keys of chunk `n + 1`.
    bounds: Vec<K>,
    len: usize,
}

/// The position of an entry: the index of its chunk, and its index within that chunk.
type Place = (usize, usize);

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        Self { chunks: Vec::new(), bounds: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for CowMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone> CowMap<K, ()> {
    /// Inserts or removes a key.
    pub(crate) fn mark(&mut self, key: K, is_present: bool) {
        if is_present {
            self.insert(key, ())
        } else {
            self.remove(&key)
        };
    }
}

impl<K: Ord + Clone, V: Clone> CowMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get<Q>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find(key).ok().map(|(chunk, at)| &self.chunks[chunk][at].1)
    }

    pub(crate) fn contains<Q>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find(key).is_ok()
    }

    /// The key as it is stored, for callers that share its allocation.
    pub(crate) fn get_key<Q>(&self, key: &Q) -> Option<&K>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find(key).ok().map(|(chunk, at)| &self.chunks[chunk][at].0)
    }

    /// Finds the entry for whose key `compare` returns `Equal`. This lets a caller search without
    /// building a key, which may be costly.
    pub(crate) fn get_by(&self, compare: impl Fn(&K) -> Ordering) -> Option<&(K, V)> {
        self.find_by(compare).ok().map(|(chunk, at)| &self.chunks[chunk][at])
    }

    pub(crate) fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find(key).ok().map(|place| self.entry_mut(place).1)
    }

    /// The stored key and its value, after inserting the default if the key is new.
    pub(crate) fn get_or_default(&mut self, key: &K) -> (&K, &mut V)
    where
        V: Default,
    {
        self.get_or_default_by(|stored| stored.cmp(key), || key.clone())
    }

    /// Returns the stored key and the value of the entry for whose key `compare` returns `Equal`.
    /// If there is no such entry, inserts the default value under the result of `key` first.
    pub(crate) fn get_or_default_by(
        &mut self,
        compare: impl Fn(&K) -> Ordering,
        key: impl FnOnce() -> K,
    ) -> (&K, &mut V)
    where
        V: Default,
    {
        let found = self.find_by(compare);
        let place = found.unwrap_or_else(|gap| self.insert_at(gap, key(), V::default()));
        self.entry_mut(place)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(place) => Some(std::mem::replace(self.entry_mut(place).1, value)),
            Err(gap) => {
                self.insert_at(gap, key, value);
                None
            }
        }
    }

    pub(crate) fn remove<Q>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.remove_if(key, |_| true)
    }

    pub(crate) fn remove_if<Q>(&mut self, key: &Q, is_due: impl FnOnce(&V) -> bool) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let (chunk, at) = self.find(key).ok()?;
        if !is_due(&self.chunks[chunk][at].1) {
            return None;
        }
        let (_, value) = Arc::make_mut(&mut self.chunks[chunk]).remove(at);
        self.len -= 1;
        if self.len == 0 {
            self.chunks.clear();
        } else if self.chunks[chunk].len() < CHUNK_MAX / 4 {
            // Try to merge with both neighbours. A neighbour may have shrunk earlier, while this
            // chunk was still too full to merge with, and this is its next chance.
            self.merge_with_previous(chunk + 1);
            self.merge_with_previous(chunk);
        }
        Some(value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter()).map(|(k, v)| (k, v))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.chunks.iter_mut().flat_map(Arc::make_mut).map(|(k, v)| (&*k, v))
    }

    pub(crate) fn first(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// Entries in key order from `from` on.
    pub(crate) fn range_from<'a, Q>(
        &'a self,
        from: Bound<&Q>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let (chunk, at) = match from {
            Bound::Unbounded => (0, 0),
            Bound::Included(key) => self.find(key).unwrap_or_else(|gap| gap),
            Bound::Excluded(key) => self.find(key).map_or_else(|gap| gap, |(n, at)| (n, at + 1)),
        };
        self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter()).skip(at).map(|(k, v)| (k, v))
    }

    /// The entries with keys below `before`, highest key first. With `None`, all entries.
    pub(crate) fn downwards_from(&self, before: Option<K>) -> impl Iterator<Item = (&K, &V)> {
        let end = before.map(|key| self.find(&key).unwrap_or_else(|gap| gap));
        let (chunk, at) = end.unwrap_or((self.chunks.len(), 0));
        let whole = self.chunks[..chunk].iter().flat_map(|chunk| chunk.iter());
        let part = self.chunks.get(chunk).map_or(&[][..], |chunk| &chunk[..at]);
        whole.chain(part).rev().map(|(k, v)| (k, v))
    }

    /// Entries whose keys are in `range`, in order.
    pub(crate) fn range<R: RangeBounds<K>>(&self, range: R) -> impl Iterator<Item = (&K, &V)> {
        let start = range.start_bound().cloned();
        self.range_from(start.as_ref()).take_while(move |(k, _)| range.contains(*k))
    }

    /// Returns `Ok` with the place of the key, or `Err` with the place where it would be inserted.
    fn find<Q>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.find_by(|stored| stored.borrow().cmp(key))
    }

    /// Returns `Ok` with the place of the wanted key, or `Err` with the place where it would be
    /// inserted. `compare` tells whether a stored key is less than, equal to or above the wanted
    /// one.
    fn find_by(&self, compare: impl Fn(&K) -> Ordering) -> Result<Place, Place> {
        let Some(last) = self.chunks.last() else { return Err((0, 0)) };
        // Skip the search if the wanted key is the map's highest key, or above it. That is common,
        // because tokens, tickets and the rows of a snapshot are inserted in ascending order.
        match last.last().map(|(highest, _)| compare(highest)) {
            Some(Ordering::Less) => return Err((self.bounds.len(), last.len())),
            Some(Ordering::Equal) => return Ok((self.bounds.len(), last.len() - 1)),
            _ => {}
        }
        let chunk = self.count_leading(&self.bounds, |bound| compare(bound).is_le());
        let entries = &self.chunks[chunk];
        let at = self.count_leading(entries, |(k, _)| compare(k).is_lt());
        let found = entries.get(at).is_some_and(|(k, _)| compare(k).is_eq());
        if found { Ok((chunk, at)) } else { Err((chunk, at)) }
    }

    /// Counts the items at the start of `items` for which `leads` is true, like
    /// `slice::partition_point`.
    ///
    /// In a large map most probes miss the cache, and a binary search waits for each miss in turn.
    /// So there we probe several items in each round, and the processor loads them in parallel.
    fn count_leading<T>(&self, mut items: &[T], leads: impl Fn(&T) -> bool) -> usize {
        const PARTS: usize = 4;
        if self.len < LARGE {
            return items.partition_point(leads);
        }
        let mut count = 0;
        while !items.is_empty() {
            let step = items.len() / PARTS + 1;
            let probes = items.chunks_exact(step).map(|part| usize::from(leads(&part[step - 1])));
            let passed = probes.sum::<usize>() * step;
            count += passed;
            items = &items[passed..items.len().min(passed + step - 1)];
        }
        count
    }

    fn entry_mut(&mut self, (chunk, at): Place) -> (&K, &mut V) {
        let (key, value) = &mut Arc::make_mut(&mut self.chunks[chunk])[at];
        (key, value)
    }

    /// Inserts an entry at the given place, and splits the chunk first if it is full. Returns where
    /// the entry has ended up, which differs from the given place if a split has moved it.
    fn insert_at(&mut self, (mut chunk, mut at): Place, key: K, value: V) -> Place {
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        } else if self.chunks[chunk].len() == CHUNK_MAX {
            // A full chunk is normally split in the middle. With ascending keys that would leave
            // every chunk half empty, so a key at the very end of the map starts a new chunk
            // instead. We do not do this at the end of other chunks: there, descending keys would
            // each get a chunk of their own.
            let appends = (chunk, at) == (self.bounds.len(), CHUNK_MAX);
            let kept = if appends { CHUNK_MAX } else { CHUNK_MAX / 2 };
            let mut upper = Vec::with_capacity(CHUNK_MAX);
            upper.extend(Arc::make_mut(&mut self.chunks[chunk]).drain(kept..));
            self.bounds.insert(chunk, upper.first().map_or(&key, |(first, _)| first).clone());
            self.chunks.insert(chunk + 1, Arc::new(upper));
            if at > CHUNK_MAX / 2 {
                (chunk, at) = (chunk + 1, at - kept);
            }
        }
        Arc::make_mut(&mut self.chunks[chunk]).insert(at, (key, value));
        self.len += 1;
        (chunk, at)
    }

    /// Merges a chunk into the previous one if either is empty, or if together they are at most
    /// half full. This makes the directory shrink when entries are removed.
    fn merge_with_previous(&mut self, chunk: usize) {
        let Some([lower, upper]) = self.chunks.get(chunk.wrapping_sub(1)..=chunk) else { return };
        if lower.is_empty() || upper.is_empty() || lower.len() + upper.len() <= CHUNK_MAX / 2 {
            self.bounds.remove(chunk - 1);
            let moved = Arc::unwrap_or_clone(self.chunks.remove(chunk));
            Arc::make_mut(&mut self.chunks[chunk - 1]).extend(moved);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[derive(Debug, Clone)]
    enum Op {
        Insert(u16, u32),
        Remove(u16),
        Change(u16, u32),
        Upsert(u16, u32),
        Copy,
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            6 => (0u16..2_000, any::<u32>()).prop_map(|(k, v)| Op::Insert(k, v)),
            4 => (0u16..2_000).prop_map(Op::Remove),
            2 => (0u16..2_000, any::<u32>()).prop_map(|(k, v)| Op::Change(k, v)),
            2 => (0u16..2_000, any::<u32>()).prop_map(|(k, v)| Op::Upsert(k, v)),
            1 => Just(Op::Copy),
        ]
    }

    fn same(map: &CowMap<u16, u32>, model: &BTreeMap<u16, u32>) {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().eq(model.iter()));
        assert!(map.chunks.iter().all(|c| !c.is_empty() && c.len() <= CHUNK_MAX));
        assert_eq!(map.bounds.len(), map.chunks.len().saturating_sub(1));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(leasehold_harness::by_tier(64, 256)))]

        #[test]
        fn behaves_like_a_btree_map_and_copies_stay_as_they_were(
            ops in prop::collection::vec(op(), 1..3_000),
        ) {
            let mut map = CowMap::default();
            let mut model = BTreeMap::new();
            let mut copies = Vec::new();
            for op in ops {
                match op {
                    Op::Insert(k, v) => prop_assert_eq!(map.insert(k, v), model.insert(k, v)),
                    Op::Remove(k) => prop_assert_eq!(map.remove(&k), model.remove(&k)),
                    Op::Change(k, v) => {
                        if let Some(slot) = map.get_mut(&k) { *slot = v; }
                        if let Some(slot) = model.get_mut(&k) { *slot = v; }
                        prop_assert_eq!(map.get(&k), model.get(&k));
                    }
                    Op::Upsert(k, v) => {
                        *map.get_or_default(&k).1 ^= v;
                        *model.entry(k).or_default() ^= v;
                    }
                    Op::Copy if copies.len() < 4 => copies.push((map.clone(), model.clone())),
                    Op::Copy => {}
                }
            }
            same(&map, &model);
            for (map, model) in &copies { same(map, model); }
            prop_assert!(map.downwards_from(None).eq(model.iter().rev()));
            for from in [0u16, 1, 77, 500, 1_999] {
                prop_assert!(map.range_from(Bound::Included(&from)).eq(model.range(from..)));
                prop_assert!(map.range_from(Bound::Excluded(&from))
                    .eq(model.range((Bound::Excluded(from), Bound::Unbounded))));
                prop_assert!(map.range(from..from + 300).eq(model.range(from..from + 300)));
                prop_assert!(map.downwards_from(Some(from)).eq(model.range(..from).rev()));
            }
        }
    }

    #[test]
    fn a_large_map_finds_every_key_and_every_gap() {
        let (mut map, count) = (CowMap::default(), 2 * LARGE);
        // An odd factor permutes the numbers below a power of two.
        for k in (0..count).map(|n| n * 7_919 % count) {
            assert_eq!(map.insert(2 * k + 1, k), None);
        }
        for k in 0..count {
            assert_eq!((map.get(&(2 * k)), map.get(&(2 * k + 1))), (None, Some(&k)));
            assert_eq!(map.range(2 * k..).next(), Some((&(2 * k + 1), &k)));
        }
    }

    #[test]
    fn growing_keys_fill_their_chunks() {
        let mut map = CowMap::default();
        for k in 0..10_000u32 {
            map.insert(k, ());
        }
        assert_eq!(map.chunks.len(), 10_000usize.div_ceil(CHUNK_MAX));
    }

    #[test]
    fn falling_keys_after_a_full_chunk_share_chunks() {
        let mut map = CowMap::default();
        for k in (0..CHUNK_MAX).chain((CHUNK_MAX..10_000).rev()) {
            map.insert(k, ());
        }
        assert!(map.chunks.len() <= 2 + 10_000 / (CHUNK_MAX / 2), "{}", map.chunks.len());
    }

    #[test]
    fn chunks_empty_beside_full_ones_and_fill_again() {
        let chunk = CHUNK_MAX as u16;
        for first in 0..3 {
            let (mut map, mut model) = (CowMap::default(), BTreeMap::new());
            for round in 0..2 {
                for k in 0..3 * chunk {
                    assert_eq!(map.insert(k, round), model.insert(k, round));
                }
                for k in (0..3 * chunk).map(|k| (k + first * chunk) % (3 * chunk)) {
                    assert_eq!(map.remove(&k), model.remove(&k));
                    same(&map, &model);
                }
            }
        }
    }

    #[test]
    fn removals_shrink_the_directory() {
        let mut map = CowMap::default();
        for k in 0..10_000u32 {
            map.insert(k, ());
        }
        for k in (0..10_000u32).filter(|k| k % 100 != 0) {
            map.remove(&k);
        }
        assert!(map.chunks.len() < 10, "{} chunks for 100 entries", map.chunks.len());
    }
}
