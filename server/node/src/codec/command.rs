//! Encodes the commands in a log entry: each is a numeric tag, followed by its fields in postcard.
//!
//! A *command version* numbers the set of commands that a release can apply. The tags 0 to 18
//! belong to the commands of command version 1, and equal the variant's position in [`Command`].
//! The later tags are the constants in this file. Some stand for a new command. The others stand
//! for an old command with fields that were added later, which serde skips and this file writes
//! after the old fields. A command that does not use the new fields keeps its old tag and bytes, so
//! that older releases can still read it.
//!
//! The tags that end in `_FROM` add the address from which the client's request came. `_PERMIT`
//! adds a semaphore's limit on holders, and `_APPROVED` adds which bindings of policies allowed the
//! request. `_REBINDING` adds the prefixes of the locks whose bindings change. `_SHARE` and
//! `_HOLD_TARGET` add a domain's settings for admission control. `_RUN` adds the run of a job.
//! `_SETTINGS` adds the settings for the audit record.

use super::{DecodeError, Reader};
use leasehold_core::Command;
use leasehold_core::command::{Acquire, Action, Administer, CatalogAudit, OpenLease, WriteCatalog};
use leasehold_core::limits::DomainLimits;
use postcard::ser_flavors::{Flavor, Size};
use postcard::serialize_with_flavor as write;

const ACQUIRE_FROM: u32 = 19;
const OPEN_LEASE_FROM: u32 = 20;
const RAISE_TOKEN_FLOOR: u32 = 21;
const NOTE_RENEWALS: u32 = 22;
const WRITE_CATALOG: u32 = 23;
const SET_DOMAIN_SHARE: u32 = 24;
const ACQUIRE_PERMIT: u32 = 25;
const ACQUIRE_APPROVED: u32 = 26;
const APPROVE: u32 = 27;
const RENEW_APPROVED: u32 = 28;
const WRITE_CATALOG_REBINDING: u32 = 29;
const WITHDRAW: u32 = 30;
const SET_DOMAIN_HOLD_TARGET: u32 = 31;
const ACQUIRE_RUN: u32 = 32;
const FINISH: u32 = 33;
const SWEEP_JOBS: u32 = 34;
const ADMINISTER_SETTINGS: u32 = 35;
const WRITE_CATALOG_SETTINGS: u32 = 36;

pub(super) fn write_command(command: &Command, out: &mut Vec<u8>) {
    encode(command, out);
}

/// The size of a command in a log entry. Allocates nothing.
pub(crate) fn command_bytes(command: &Command) -> usize {
    encode(command, Size::default())
}

fn encode<F: Flavor>(command: &Command, out: F) -> F::Output {
    // Where a command has several tags, the newest comes first, because it also carries the fields
    // of the older ones.
    let written = match command {
        Command::Acquire(acquire) if let Some(job) = &acquire.job => {
            let Acquire { address, permits, approval, .. } = **acquire;
            write(&(ACQUIRE_RUN, acquire, address, permits, approval, job), out)
        }
        Command::Finish(grant, report) => write(&(FINISH, grant, report), out),
        Command::SweepJobs { quiet_max } => write(&(SWEEP_JOBS, quiet_max), out),
        Command::Administer(order) if let Some(settings) = &order.settings => {
            let DomainLimits { share, hold_target_ms, .. } = match order.action {
                Action::SetDomain { limits: Some(limits), .. } => limits,
                _ => DomainLimits::default(),
            };
            write(&(ADMINISTER_SETTINGS, order, share, hold_target_ms, settings), out)
        }
        Command::WriteCatalog(change) if let Some(settings) = change.audit_settings() => {
            write(&(WRITE_CATALOG_SETTINGS, change, &change.rebinds, settings), out)
        }
        Command::Acquire(acquire) if !acquire.approval.is_default() => write(
            &(ACQUIRE_APPROVED, acquire, acquire.address, acquire.permits, acquire.approval),
            out,
        ),
        Command::Withdraw(order) => write(&(WITHDRAW, order), out),
        Command::Approve(order) => write(&(APPROVE, order), out),
        Command::Renew { grant, ttl_ms, approved_in: Some(version) } => {
            write(&(RENEW_APPROVED, grant, ttl_ms, version), out)
        }
        Command::WriteCatalog(change) if let Some(prefixes) = &change.rebinds => {
            write(&(WRITE_CATALOG_REBINDING, change, prefixes), out)
        }
        Command::Acquire(acquire) if let Some(permits) = acquire.permits => {
            write(&(ACQUIRE_PERMIT, acquire, acquire.address, permits), out)
        }
        Command::Acquire(acquire) => match acquire.address {
            Some(address) => write(&(ACQUIRE_FROM, acquire, address), out),
            None => write(command, out),
        },
        Command::OpenLease(open) => match open.address {
            Some(address) => write(&(OPEN_LEASE_FROM, open, address), out),
            None => write(command, out),
        },
        Command::RaiseTokenFloor { floor } => write(&(RAISE_TOKEN_FLOOR, floor), out),
        Command::NoteRenewals(renewals) => write(&(NOTE_RENEWALS, renewals), out),
        Command::WriteCatalog(change) => write(&(WRITE_CATALOG, change), out),
        Command::Administer(order)
            if let Action::SetDomain { limits: Some(limits), .. } = &order.action
                && let Some(target_ms) = limits.hold_target_ms =>
        {
            write(&(SET_DOMAIN_HOLD_TARGET, order, limits.share, target_ms), out)
        }
        Command::Administer(order)
            if let Action::SetDomain { limits: Some(limits), .. } = &order.action
                && limits.share.is_set() =>
        {
            write(&(SET_DOMAIN_SHARE, order, limits.share), out)
        }
        // These commands of version 1 use their derived encoding. The match has no wildcard, so
        // that it fails to compile if somebody adds a command and forgets its tag.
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
        | Command::Bootstrap { .. }
        | Command::ConfirmEnded { .. }
        | Command::RaiseCommandVersion { .. }
        | Command::EndGrantPause { .. } => write(command, out),
    };
    written.expect("no output is bounded, and every skipped variant has a tag")
}

pub(super) fn read_command(reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
    let at_tag = reader.clone();
    Ok(match reader.read()? {
        ACQUIRE_FROM => {
            let (acquire, address) = reader.read()?;
            Command::Acquire(Box::new(Acquire { address: Some(address), ..acquire }))
        }
        ACQUIRE_PERMIT => {
            let (acquire, address, permits) = reader.read()?;
            Command::Acquire(Box::new(Acquire { address, permits: Some(permits), ..acquire }))
        }
        ACQUIRE_APPROVED => {
            let (acquire, address, permits, approval) = reader.read()?;
            Command::Acquire(Box::new(Acquire { address, permits, approval, ..acquire }))
        }
        ACQUIRE_RUN => {
            let (acquire, address, permits, approval, job) = reader.read()?;
            let job = Some(job);
            Command::Acquire(Box::new(Acquire { address, permits, approval, job, ..acquire }))
        }
        FINISH => Command::Finish(reader.read()?, reader.read()?),
        SWEEP_JOBS => Command::SweepJobs { quiet_max: reader.read()? },
        WITHDRAW => Command::Withdraw(reader.read()?),
        APPROVE => Command::Approve(reader.read()?),
        RENEW_APPROVED => {
            let (grant, ttl_ms, version) = reader.read()?;
            Command::Renew { grant, ttl_ms, approved_in: Some(version) }
        }
        WRITE_CATALOG_REBINDING => {
            let (change, prefixes) = reader.read()?;
            Command::WriteCatalog(Box::new(WriteCatalog { rebinds: Some(prefixes), ..change }))
        }
        OPEN_LEASE_FROM => {
            let (open, address) = reader.read()?;
            Command::OpenLease(OpenLease { address: Some(address), ..open })
        }
        RAISE_TOKEN_FLOOR => Command::RaiseTokenFloor { floor: reader.read()? },
        NOTE_RENEWALS => Command::NoteRenewals(reader.read()?),
        WRITE_CATALOG => Command::WriteCatalog(reader.read()?),
        WRITE_CATALOG_SETTINGS => {
            let (change, rebinds, settings): (WriteCatalog, _, _) = reader.read()?;
            let audit = change.audit.map(|it| CatalogAudit { settings: Some(settings), ..it });
            Command::WriteCatalog(Box::new(WriteCatalog { audit, rebinds, ..change }))
        }
        tag @ (SET_DOMAIN_SHARE | SET_DOMAIN_HOLD_TARGET | ADMINISTER_SETTINGS) => {
            let (mut order, share): (Box<Administer>, _) = reader.read()?;
            let target_ms = match tag {
                SET_DOMAIN_SHARE => None,
                SET_DOMAIN_HOLD_TARGET => Some(reader.read()?),
                _ => reader.read()?,
            };
            order.settings = (tag == ADMINISTER_SETTINGS).then(|| reader.read()).transpose()?;
            if let Action::SetDomain { limits: Some(limits), .. } = &mut order.action {
                limits.share = share;
                limits.hold_target_ms = target_ms;
            }
            Command::Administer(order)
        }
        // A command of version 1. Its tag is serde's own variant number, so read from the tag
        // again.
        _ => {
            *reader = at_tag;
            reader.read()?
        }
    })
}
