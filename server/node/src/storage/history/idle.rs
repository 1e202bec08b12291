//! Watchers that have read every change, indexed by filter, so that a change wakes only the
//! watchers that want it.
//!
//! An idle watcher learns up to which revision nothing matched its filter, and resumes there. It
//! never reads the changes in between, so it sees no gap when they are trimmed.
//!
//! A *watcher* is a client's subscription to the changes of the lock table, and each change has a
//! consecutive number, its *revision*.

use crate::change::{Change, WatchFilter};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use tokio::sync::watch;

/// The idle watchers of a node.
#[derive(Debug, Clone, Default)]
pub(super) struct IdleWatchers(Arc<Mutex<Index>>);

type Groups = BTreeMap<Vec<u8>, Group>;

#[derive(Debug, Default)]
struct Index {
    /// The revision of the newest change that has been compared with the filters.
    newest: u64,
    all: Groups,
    resources: Groups,
    prefixes: Groups,
    domains: Groups,
}

/// The idle watchers that have the same filter. The group is removed from the index when it is
/// woken.
#[derive(Debug, Default)]
struct Group {
    members: usize,
    resume_after: watch::Sender<Option<u64>>,
}

impl IdleWatchers {
    /// Registers a watcher that has read up to revision `at`. Returns `None` if there are newer
    /// changes, which the watcher must read first.
    pub(super) fn add(&self, filter: &WatchFilter, at: u64) -> Option<Idle> {
        let mut index = self.0.lock();
        if at < index.newest {
            return None;
        }
        let (groups, key) = index.groups(filter);
        let group = groups.entry(key.to_vec()).or_default();
        group.members += 1;
        let resume_after = group.resume_after.subscribe();
        Some(Idle { watchers: self.clone(), filter: filter.clone(), resume_after })
    }

    /// Wakes the watchers whose filters match one of `changes`, or all watchers if revisions were
    /// skipped. The changes must already be readable, because a woken watcher reads them at once.
    pub(super) fn announce(&self, changes: &[Change]) {
        let mut index = self.0.lock();
        for change in changes {
            if change.revision == index.newest + 1 {
                index.wake_matching(change);
            } else {
                index.wake_all();
            }
            index.newest = change.revision;
        }
    }

    /// Wakes all watchers, because the state has jumped to revision `newest`, and the changes in
    /// between were never compared with their filters.
    pub(super) fn jump(&self, newest: u64) {
        let mut index = self.0.lock();
        index.wake_all();
        index.newest = newest;
    }
}

impl Index {
    fn groups<'f>(&mut self, filter: &'f WatchFilter) -> (&mut Groups, &'f [u8]) {
        match filter {
            WatchFilter::All => (&mut self.all, b""),
            WatchFilter::Resource(name) => (&mut self.resources, name.as_str().as_bytes()),
            WatchFilter::Prefix(prefix) => (&mut self.prefixes, prefix.as_bytes()),
            WatchFilter::Domain(domain) => (&mut self.domains, domain.as_bytes()),
        }
    }

    fn wake_matching(&mut self, change: &Change) {
        let wake = |groups: &mut Groups, key: &[u8]| {
            if let Some(group) = groups.remove(key) {
                group.resume_after.send_replace(Some(self.newest));
            }
        };
        wake(&mut self.all, b"");
        if let Some(domain) = change.domain() {
            wake(&mut self.domains, domain.as_bytes());
        }
        let Some(resource) = change.resource() else { return };
        let mut name = resource.as_str().as_bytes();
        wake(&mut self.resources, name);
        // Wake every watched prefix of the name without trying each length. Take the greatest key
        // that sorts at or before the name: any watched prefix of the name is also a prefix of that
        // key. So cut the name to the part that both share, wake that group, and repeat.
        while let Some((key, _)) =
            self.prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()
        {
            name = &name[..key.iter().zip(name).take_while(|(a, b)| a == b).count()];
            wake(&mut self.prefixes, name);
        }
    }

    fn wake_all(&mut self) {
        for groups in [&mut self.all, &mut self.resources, &mut self.prefixes, &mut self.domains] {
            for group in std::mem::take(groups).into_values() {
                group.resume_after.send_replace(Some(self.newest));
            }
        }
    }
}

/// One watcher's entry in the index.
#[derive(Debug)]
pub(crate) struct Idle {
    watchers: IdleWatchers,
    filter: WatchFilter,
    resume_after: watch::Receiver<Option<u64>>,
}

impl Idle {
    /// The revision after which the watcher can resume reading. No change up to it has matched the
    /// filter since the watcher became idle.
    pub(crate) fn skipped_to(&self) -> u64 {
        let index = self.watchers.0.lock();
        self.resume_after.borrow().unwrap_or(index.newest)
    }

    /// Waits until there is a change that may match the filter. It is the one after
    /// [`Idle::skipped_to`].
    pub(crate) async fn woken(&mut self) {
        // The wait cannot fail: the sender of a group with members is dropped only after it has
        // woken them.
        let _ = self.resume_after.wait_for(Option::is_some).await;
    }
}

impl Drop for Idle {
    fn drop(&mut self) {
        let mut index = self.watchers.0.lock();
        let (groups, key) = index.groups(&self.filter);
        // Leave the group only if this watcher has not been woken. A wake-up removes its group, so
        // a group that now has the same key consists of other watchers.
        if self.resume_after.borrow().is_none()
            && let Some(group) = groups.get_mut(key)
        {
            group.members -= 1;
            if group.members == 0 {
                groups.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::ChangeKind;
    use crate::storage::testing::Dice;
    use leasehold_core::command::LeftHow;
    use leasehold_core::{ClientId, ResourceName};

    fn text(dice: &mut Dice, least: u64) -> String {
        let len = least + dice.below(4);
        let pick = |_| ['a', '/', 'é', 'è'][usize::try_from(dice.below(4)).expect("small")];
        (0..len).map(pick).collect()
    }

    fn name(dice: &mut Dice) -> ResourceName {
        ResourceName::parse(&text(dice, 1)).expect("a name")
    }

    #[test]
    fn a_change_wakes_exactly_the_watchers_whose_filter_takes_it() {
        let (watchers, mut dice) = (IdleWatchers::default(), Dice::new(1));
        let mut idle: Vec<Idle> = Vec::new();
        for revision in 1..=2_000 {
            let filter = match dice.below(6) {
                0 => WatchFilter::All,
                1 => WatchFilter::Resource(name(&mut dice)),
                2 => WatchFilter::Domain(name(&mut dice).domain().to_owned()),
                _ => WatchFilter::Prefix(text(&mut dice, 0)),
            };
            idle.push(watchers.add(&filter, revision - 1).expect("it has read everything"));
            idle.retain(|one| one.resume_after.borrow().is_none() && dice.below(100) > 0);
            let client = ClientId::parse("a").expect("a name");
            let kind = match dice.below(10) {
                0 => ChangeKind::LimitsChanged,
                1 => ChangeKind::DomainChanged { domain: name(&mut dice).domain().into() },
                _ => ChangeKind::Left { resource: name(&mut dice), client, how: LeftHow::TimedOut },
            };
            let change = Change { revision, at_ms: 0, kind };
            watchers.announce(std::slice::from_ref(&change));
            for one in &idle {
                let wanted = one.filter.takes(&change);
                assert_eq!(one.skipped_to(), revision - u64::from(wanted), "{change:?}");
            }
        }
        drop(idle);
        let Index { all, resources, prefixes, domains, .. } = &*watchers.0.lock();
        assert_eq!(all.len() + resources.len() + prefixes.len() + domains.len(), 0);
    }

    #[test]
    fn changes_that_were_not_announced_are_never_skipped() {
        let (watchers, filter) = (IdleWatchers::default(), WatchFilter::Prefix("a".into()));
        let first = watchers.add(&filter, 0).expect("nothing has happened");
        watchers.jump(10);
        assert!(watchers.add(&filter, 9).is_none());
        let second = watchers.add(&filter, 10).expect("it has read everything");
        let change = |revision| Change { revision, at_ms: 0, kind: ChangeKind::LimitsChanged };
        watchers.announce(&[11, 20].map(change));
        assert_eq!((first.skipped_to(), second.skipped_to()), (0, 11));
    }
}
