//! Commands in log entries: a tag, then the fields.
//!
//! Tags 0 to 18 are version 1 and equal the variant's position in [`Command`]. Later tags are
//! listed here, because a command that gains a field takes a second tag.

use super::{DecodeError, Reader, write_bare};
use leasehold_core::Command;
use leasehold_core::command::{Acquire, OpenLease};

const ACQUIRE_FROM: u32 = 19;
const OPEN_LEASE_FROM: u32 = 20;
const RAISE_TOKEN_FLOOR: u32 = 21;
const NOTE_RENEWALS: u32 = 22;
const WRITE_CATALOG: u32 = 23;

pub(super) fn write_command(command: &Command, out: &mut Vec<u8>) {
    match command {
        Command::Acquire(acquire) => match acquire.address {
            Some(address) => write_bare(&(ACQUIRE_FROM, acquire, address), out),
            None => write_bare(command, out),
        },
        Command::OpenLease(open) => match open.address {
            Some(address) => write_bare(&(OPEN_LEASE_FROM, open, address), out),
            None => write_bare(command, out),
        },
        Command::RaiseTokenFloor { floor } => write_bare(&(RAISE_TOKEN_FLOOR, floor), out),
        Command::NoteRenewals(renewals) => write_bare(&(NOTE_RENEWALS, renewals), out),
        Command::WriteCatalog(write) => write_bare(&(WRITE_CATALOG, write), out),
        // Version 1. There is no wildcard, so a new variant does not compile without a tag.
        Command::Release(_)
        | Command::Renew { .. }
        | Command::EndLease { .. }
        | Command::CancelWait { .. }
        | Command::Administer(_)
        | Command::Expire { .. }
        | Command::EndDrained { .. }
        | Command::PassOn { .. }
        | Command::Detach { .. }
        | Command::Leave { .. }
        | Command::Continue { .. }
        | Command::Trim { .. }
        | Command::SetLimits(_)
        | Command::Found { .. }
        | Command::ConfirmEnded { .. }
        | Command::RaiseLevel { .. }
        | Command::EndHold { .. } => write_bare(command, out),
    }
}

pub(super) fn read_command(reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
    let at_tag = reader.clone();
    Ok(match reader.read()? {
        ACQUIRE_FROM => {
            let (acquire, address) = reader.read()?;
            Command::Acquire(Box::new(Acquire { address: Some(address), ..acquire }))
        }
        OPEN_LEASE_FROM => {
            let (open, address) = reader.read()?;
            Command::OpenLease(OpenLease { address: Some(address), ..open })
        }
        RAISE_TOKEN_FLOOR => Command::RaiseTokenFloor { floor: reader.read()? },
        NOTE_RENEWALS => Command::NoteRenewals(reader.read()?),
        WRITE_CATALOG => Command::WriteCatalog(reader.read()?),
        _ => {
            *reader = at_tag;
            reader.read()?
        }
    })
}
