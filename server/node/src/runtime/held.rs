//! Lock guards that count themselves for each thread, so that debug builds can detect a deadlock.
//!
//! The lock table and the hub (the leader's memory) are locked through these guards. A thread that
//! hands commands to Raft may go on to apply log entries, which takes both locks. So it must hold
//! neither, and asserts that with [`is_none`].

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

thread_local!(static HELD: Cell<i32> = const { Cell::new(0) });

/// Whether this thread has no [`Guard`]. Always true in a release build.
pub(crate) fn is_none() -> bool {
    HELD.get() == 0
}

fn count(change: i32) {
    if cfg!(debug_assertions) {
        HELD.set(HELD.get() + change);
    }
}

/// The guard of a lock, counted while it lives.
pub(crate) struct Guard<G>(G);

impl<G> Guard<G> {
    pub(crate) fn new(guard: G) -> Self {
        count(1);
        Self(guard)
    }
}

impl<G> Drop for Guard<G> {
    fn drop(&mut self) {
        count(-1);
    }
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.0
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.0
    }
}

/// A [`RwLock`] whose guards are counted.
#[derive(Debug)]
pub(crate) struct Lock<T>(RwLock<T>);

impl<T> Lock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(RwLock::new(value))
    }

    pub(crate) fn read(&self) -> Guard<RwLockReadGuard<'_, T>> {
        Guard::new(self.0.read())
    }

    pub(crate) fn write(&self) -> Guard<RwLockWriteGuard<'_, T>> {
        Guard::new(self.0.write())
    }

    /// Whether a writer gets the lock within `time`. This blocks for up to that time, and releases
    /// the lock again at once.
    pub(crate) fn is_free_within(&self, time: Duration) -> bool {
        self.0.try_write_for(time).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_guards_of_this_thread_count() {
        let lock = Lock::new(());
        let guard = lock.read();
        assert_eq!(is_none(), !cfg!(debug_assertions));
        assert!(std::thread::spawn(is_none).join().expect("it ends"));
        drop(guard);
        assert!(is_none());
    }
}
