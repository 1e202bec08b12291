//! A stop flag for the threads of a load generator.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

/// A flag that is set once.
#[derive(Debug, Default)]
pub struct Stop {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    /// Sets the flag when the result is dropped, so a failed assertion cannot hang a thread scope.
    #[must_use]
    pub fn on_drop(&self) -> impl Drop {
        SetOnDrop(self)
    }

    /// Whether the flag is set.
    pub fn is_set(&self) -> bool {
        *self.is_set.lock().expect("not poisoned")
    }

    /// Sleeps for `time` or until the flag is set. Returns whether it is set.
    pub fn wait(&self, time: Duration) -> bool {
        let is_set = self.is_set.lock().expect("not poisoned");
        *self.changed.wait_timeout_while(is_set, time, |is_set| !*is_set).expect("not poisoned").0
    }
}

struct SetOnDrop<'a>(&'a Stop);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        *self.0.is_set.lock().expect("not poisoned") = true;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drop_wakes_the_sleepers() {
        let stop = Stop::default();
        assert!(!stop.wait(Duration::ZERO));
        std::thread::scope(|scope| {
            let sleeper = scope.spawn(|| stop.wait(Duration::from_secs(600)));
            drop(stop.on_drop());
            assert!(sleeper.join().expect("it ends"));
        });
    }
}
