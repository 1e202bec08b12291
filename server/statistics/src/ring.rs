//! A ring buffer with one value for each of the last `N` steps of time, such as seconds. Steps in
//! which nothing happened hold the default value, so a value's position tells its age.

use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Ring<T, const N: usize> {
    /// The number of the newest step, which is its time divided by the length of a step.
    newest: u64,
    steps: VecDeque<T>,
}

impl<T: Default, const N: usize> Ring<T, N> {
    /// Moves on to step `number`, unless a later step has been reached already, and returns the
    /// value of the newest step.
    pub(crate) fn advance(&mut self, number: u64) -> &mut T {
        let new = if self.steps.is_empty() { 1 } else { number.saturating_sub(self.newest) };
        for _ in 0..new.min(N as u64) {
            self.steps.truncate(N - 1);
            self.steps.push_front(T::default());
        }
        self.newest = self.newest.max(number);
        &mut self.steps[0]
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &T> {
        self.steps.iter()
    }
}
