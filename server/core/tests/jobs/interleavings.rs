//! Every interleaving of three machines that ask for one period. Requests are copied and delayed,
//! answers are lost, machines withdraw or crash, and leases expire at any time.

use super::{START_MS, apply, new_table};
use crate::line;
use leasehold_core::command::{EndedHow, WorkOutcome};
use leasehold_core::{LockTable, Outcome};
use std::collections::BTreeSet;
use std::rc::Rc;

const MACHINES: usize = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Idle,
    Asking,
    /// The answer with its grant is on the way.
    Answered,
    Working,
    Succeeded,
    Failed,
    Withdrawing,
    Withdrawn,
    Done,
    Crashed,
}

/// What the table knows of a machine's request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    #[default]
    Unknown,
    Live,
    Ended,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Machine {
    phase: Phase,
    request: Request,
    has_begun: bool,
    has_succeeded: bool,
}

/// A wrong rule, which is planted between the machines and the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    ExpiryFreesThePeriod,
    /// A grant can then pass on although its caller has it.
    ClaimAllowed,
    WithdrawalKeepsTheRun,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Breach {
    RanTwice,
    RanAfterSuccess,
    WithdrawalUsedThePeriod,
    /// The lock is free and no run counts, but a new request is refused.
    NeedlessRefusal,
}

#[derive(Clone)]
struct World {
    until_success: bool,
    table: Rc<LockTable>,
    machines: [Machine; MACHINES],
    /// The token and the attachment of each machine's grant.
    grants: [(u64, u32); MACHINES],
    /// Whether the table has acknowledged a release that says `succeeded`.
    has_recorded_success: bool,
}

/// The machines, and the holder and end of each run. Tokens and revisions are left out, because they
/// rise without changing what can happen next.
type Key = ([Machine; MACHINES], Vec<(u8, Option<(bool, Option<bool>)>)>);

impl World {
    fn key(&self) -> Key {
        let runs = self.table.all_jobs().flat_map(|job| &job.runs).map(|run| {
            let has_succeeded = |outcome: WorkOutcome| outcome.has_succeeded;
            let end =
                run.end.map(|it| (it.how == EndedHow::Released, it.outcome.map(has_succeeded)));
            (run.client.as_str().as_bytes()[0], end)
        });
        (self.machines, runs.collect())
    }

    fn send(&mut self, text: &str) -> Outcome {
        apply(Rc::make_mut(&mut self.table), START_MS, text)
    }

    /// Delivers a copy of a machine's request. Its lease has the number of its token.
    fn ask(&mut self, nth: usize) -> Outcome {
        let lease = self.table.last_token().0 + 1;
        let until = if self.until_success { "until" } else { "" };
        self.send(&format!("acquire j by={nth} lease={lease:x} req=r job period=p {until}"))
    }

    fn after_request(&self, nth: usize) -> Result<Self, Breach> {
        let mut next = self.clone();
        match next.ask(nth) {
            Outcome::Granted { repeat: false, .. } if self.has_recorded_success => {
                return Err(Breach::RanAfterSuccess);
            }
            Outcome::Granted { grant, .. } => {
                next.grants[nth] = (grant.token.0, grant.attachment);
                next.machines[nth].request = Request::Live;
            }
            _ if self.machines[nth].request == Request::Unknown && self.must_grant() => {
                return Err(Breach::NeedlessRefusal);
            }
            _ => {}
        }
        Ok(next)
    }

    fn must_grant(&self) -> bool {
        let is_free = self.machines.iter().all(|it| it.request != Request::Live);
        let has_run = self.table.job(&line::resource("j")).is_some();
        is_free && if self.until_success { !self.has_recorded_success } else { !has_run }
    }

    /// The world after a command that ends a machine's request, and what the table has answered.
    fn after_end(&self, nth: usize, text: &str) -> (Self, Outcome) {
        let mut next = self.clone();
        next.machines[nth].request = Request::Ended;
        let outcome = next.send(text);
        (next, outcome)
    }

    fn after_withdrawal(&self, nth: usize, fault: Option<Fault>) -> Result<Self, Breach> {
        let was_live = self.machines[nth].request == Request::Live;
        let text = match fault {
            Some(Fault::WithdrawalKeepsTheRun) if was_live => {
                format!("expire {:x}", self.grants[nth].0)
            }
            _ => format!("withdraw j r by={nth}"),
        };
        let (next, _) = self.after_end(nth, &text);
        if was_live && !matches!(next.clone().ask(MACHINES), Outcome::Granted { .. }) {
            return Err(Breach::WithdrawalUsedThePeriod);
        }
        Ok(next.with_phase(nth, Phase::Withdrawn))
    }

    fn with_phase(mut self, nth: usize, phase: Phase) -> Self {
        let machine = &mut self.machines[nth];
        machine.phase = phase;
        machine.has_begun |= phase == Phase::Working;
        machine.has_succeeded |= phase == Phase::Succeeded;
        self
    }

    /// The worlds that follow from one step of a machine, or of the service for that machine.
    fn steps(&self, nth: usize, fault: Option<Fault>) -> Result<Vec<Self>, Breach> {
        use Phase::*;
        let Machine { phase, request, has_begun, .. } = self.machines[nth];
        let is_live = request == Request::Live;
        let phases: &[Phase] = match phase {
            Idle => return Ok(vec![self.clone().with_phase(nth, Asking)]),
            Asking if is_live => &[Answered, Withdrawing, Crashed],
            Asking => &[Withdrawing, Crashed],
            // The answer arrives, even after the expiry, or is lost.
            Answered => &[Working, Asking, Withdrawing, Crashed],
            Working => &[Succeeded, Failed, Crashed],
            Succeeded | Failed | Withdrawing => &[Crashed],
            Withdrawn | Done | Crashed => &[],
        };
        let mut steps = Vec::from_iter(phases.iter().map(|it| self.clone().with_phase(nth, *it)));
        steps.push(self.after_request(nth)?);

        let (token, attachment) = self.grants[nth];
        let pass_on = || self.after_end(nth, &format!("passon {token} {attachment}")).0;
        if is_live {
            steps.push(match fault {
                Some(Fault::ExpiryFreesThePeriod) => pass_on(),
                _ => self.after_end(nth, &format!("expire {token:x}")).0,
            });
            let is_unanswered = matches!(phase, Asking | Crashed) && !has_begun;
            if is_unanswered || (fault == Some(Fault::ClaimAllowed) && phase == Working) {
                steps.push(pass_on());
            }
        }
        if phase == Withdrawing {
            steps.push(self.after_withdrawal(nth, fault)?);
        }
        if matches!(phase, Succeeded | Failed) {
            let said = if phase == Succeeded { "succeeded" } else { "failed" };
            let (mut next, outcome) = self.after_end(nth, &format!("finish j {token} {said}"));
            next.has_recorded_success |= phase == Succeeded && outcome == Outcome::Released;
            steps.push(next.with_phase(nth, Done));
        }
        Ok(steps)
    }
}

/// Returns the number of states, or the first breach.
fn explore(until_success: bool, fault: Option<Fault>) -> Result<usize, Breach> {
    let start = World {
        until_success,
        table: Rc::new(new_table()),
        machines: Default::default(),
        grants: Default::default(),
        has_recorded_success: false,
    };
    let mut seen = BTreeSet::from([start.key()]);
    let mut unexplored = vec![start];
    while let Some(world) = unexplored.pop() {
        if !until_success && world.machines.iter().filter(|it| it.has_begun).count() > 1 {
            return Err(Breach::RanTwice);
        }
        for nth in 0..MACHINES {
            let steps = world.steps(nth, fault)?;
            unexplored.extend(steps.into_iter().filter(|next| seen.insert(next.key())));
        }
    }
    Ok(seen.len())
}

// The numbers of states are those of an abstract model of the rule, which has no lock table.

#[test]
fn a_period_runs_at_most_once() {
    assert_eq!(explore(false, None), Ok(4_928));
}

#[test]
fn until_success_a_period_runs_again_but_never_after_a_recorded_success() {
    assert_eq!(explore(true, None), Ok(42_602));
}

#[test]
fn each_planted_fault_is_found() {
    for (fault, breach) in [
        (Fault::ExpiryFreesThePeriod, Breach::RanTwice),
        (Fault::ClaimAllowed, Breach::RanTwice),
        (Fault::WithdrawalKeepsTheRun, Breach::WithdrawalUsedThePeriod),
    ] {
        assert_eq!(explore(false, Some(fault)), Err(breach), "{fault:?}");
    }
}
