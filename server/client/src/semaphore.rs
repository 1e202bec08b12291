//! What a request for a permit adds to an acquire.

use crate::answer::Answer;
use crate::call::Done;
use crate::error::Error;
use crate::failure::Failure;
use leasehold_wire::api::{Grant, Mode, PERMITS_MAX};

pub(crate) type Granted = Answer<Grant<'static>>;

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

/// A grant without a slot would be a shared lock without a limit.
pub(crate) fn read(done: Done, permits: u16) -> Result<Granted, Failure> {
    let granted: Granted = done.read()?;
    let has_slot = granted.slot.is_some_and(|slot| slot < permits);
    if has_slot { Ok(granted) } else { Err(Failure::of_other_request()) }
}
