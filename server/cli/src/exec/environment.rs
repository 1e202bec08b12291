//! The variables that tell a job about its locks.

use super::locks::Lock;
use crate::{holder, nesting};
use std::io;
use std::process::Command;

/// `named` has the resources as they stand on the command line.
pub(crate) fn set(job: &mut Command, named: &[String], held: &[Lock]) -> io::Result<()> {
    let find = |name: &String| held.iter().find(|lock| lock.grant.resource == name.as_str());
    let named: Vec<&Lock> = named.iter().filter_map(find).collect();
    let first = named[0];
    job.env("FENCING_RESOURCE", &*first.grant.resource);
    job.env("FENCING_TOKEN", first.grant.token.to_string());
    job.env("FENCING_MODE", holder::mode(first.grant.mode));
    job.env(nesting::VARIABLE, nesting::for_job(held.iter().map(|lock| &lock.grant))?);
    if let Some(slot) = first.grant.slot {
        job.env("LEASEHOLD_SLOT", slot.to_string());
    }
    // A script with one lock may use the numbered names for its own purposes.
    if named.len() > 1 {
        set_numbered(job, &named);
    }
    Ok(())
}

fn set_numbered(job: &mut Command, named: &[&Lock]) {
    for (number, lock) in (1_usize..).zip(named) {
        job.env(format!("FENCING_RESOURCE_{number}"), &*lock.grant.resource);
        job.env(format!("FENCING_TOKEN_{number}"), lock.grant.token.to_string());
    }
    // An enclosing `exec` may have had more locks.
    let is_set = |number: &usize| std::env::var_os(format!("FENCING_TOKEN_{number}")).is_some();
    for number in (named.len() + 1..).take_while(is_set) {
        job.env_remove(format!("FENCING_RESOURCE_{number}"));
        job.env_remove(format!("FENCING_TOKEN_{number}"));
    }
}
