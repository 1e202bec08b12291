//! The extra checks of an acquire with `permits`. Such a lock is a semaphore: a shared lock with at
//! most `permits` holders, each of which gets a different *slot* number below `permits`.

use crate::answer::Answer;
use crate::call::Done;
use crate::error::Error;
use crate::failure::Failure;
use leasehold_wire::api::{Grant, Mode, PERMITS_MAX};

pub(crate) type Granted = Answer<Grant<'static>>;

/// Validates the options before the request is sent.
pub(crate) fn check(permits: u16, mode: Mode) -> Result<(), Error> {
    if !(1..=PERMITS_MAX).contains(&permits) {
        let detail = format!("`permits` must be from 1 to {PERMITS_MAX}, not {permits}");
        return Err(Error::invalid("permits", detail));
    }
    if mode == Mode::Exclusive {
        return Err(Error::invalid(
            "permits",
            "`permits` makes the lock a semaphore, which needs the shared mode, not exclusive",
        ));
    }
    Ok(())
}

/// Parses a grant, and rejects it unless it has a valid slot. A grant without a slot is an ordinary
/// shared lock, and using it would exceed the semaphore's limit.
pub(crate) fn read(done: Done, permits: u16) -> Result<Granted, Failure> {
    let granted: Granted = done.read()?;
    let has_slot = granted.slot.is_some_and(|slot| slot < permits);
    if has_slot { Ok(granted) } else { Err(Failure::of_other_request()) }
}
