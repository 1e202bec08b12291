//! What a request for a permit adds to an acquire.

use crate::answer::Answer;
use crate::call::Done;
use crate::error::{Error, current};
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

/// The value has passed [`check`], so a service that refuses it does not know the field.
/// A node that is upgraded itself says so already.
pub(crate) fn explain(error: &mut current::Error) {
    if let current::Error::Invalid(problem) = error
        && problem.field.as_deref() == Some("permits")
        && !problem.detail.contains("upgraded")
    {
        problem.detail = format!("semaphores need every node upgraded: {}", problem.detail).into();
    }
}
