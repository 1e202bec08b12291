//! Sets the environment variables from which the job, the command that `exec` runs, learns the
//! names and fencing tokens of its locks, and its period.

use super::args::ExecOptions;
use super::locks::Lock;
use crate::{holder, nesting};
use std::io;
use std::process::Command;

const PERIOD: &str = "LEASEHOLD_PERIOD";

/// Describes the locks `held` in the environment of `job`. The variables without a number describe
/// the first lock on the command line.
pub(crate) fn set(job: &mut Command, options: &ExecOptions, held: &[Lock]) -> io::Result<()> {
    let find = |name: &String| held.iter().find(|lock| lock.grant.resource == name.as_str());
    let named: Vec<&Lock> = options.named.iter().filter_map(find).collect();
    let first = named[0];
    job.env("FENCING_RESOURCE", &*first.grant.resource);
    job.env("FENCING_TOKEN", first.grant.token.to_string());
    job.env("FENCING_MODE", holder::mode(first.grant.mode));
    job.env(nesting::VARIABLE, nesting::for_job(held.iter().map(|lock| &lock.grant))?);
    // Only the holder of a semaphore has a slot: a number that no other holder has at the same
    // time.
    if let Some(slot) = first.grant.slot {
        job.env("LEASEHOLD_SLOT", slot.to_string());
    }
    // A scheduled job must not take the period of an enclosing `exec` for its own. Under a plain
    // lock, the command is still a step of the enclosing run, and keeps that run's period.
    if let Some(run) = &options.run {
        job.env_remove(PERIOD).envs(run.period.as_deref().map(|period| (PERIOD, period)));
    }
    // With a single lock the numbered variables are left alone, because a script may use those
    // names for its own purposes.
    if named.len() > 1 {
        set_numbered(job, &named);
    }
    Ok(())
}

/// Sets `FENCING_RESOURCE_1`, `FENCING_TOKEN_1` and so on.
fn set_numbered(job: &mut Command, named: &[&Lock]) {
    for (number, lock) in (1_usize..).zip(named) {
        job.env(format!("FENCING_RESOURCE_{number}"), &*lock.grant.resource);
        job.env(format!("FENCING_TOKEN_{number}"), lock.grant.token.to_string());
    }
    // An enclosing `exec` may have had more locks. Remove its higher numbers, or the job would take
    // them for locks of this `exec`.
    let is_set = |number: &usize| std::env::var_os(format!("FENCING_TOKEN_{number}")).is_some();
    for number in (named.len() + 1..).take_while(is_set) {
        job.env_remove(format!("FENCING_RESOURCE_{number}"));
        job.env_remove(format!("FENCING_TOKEN_{number}"));
    }
}
