//! The event loop of `exec` while its job, the user's command, runs.
//!
//! The supervisor starts the *watchdog*, a separate process that starts the job. A lock's
//! *validity* is the time until which this machine can be sure to hold it, and its last part is the
//! *margin*. After each confirmed renewal the supervisor sends the watchdog a new *schedule*: the
//! times for SIGTERM and SIGKILL, both within the margin. If renewals fail or `exec` freezes, no
//! new schedule arrives, and the watchdog stops the job in time.
//!
//! The supervisor guards against the watchdog's failure in turn. It kills the job itself if the
//! watchdog dies or is late, and it pauses the renewals while the watchdog does not acknowledge its
//! schedules.
//!
//! It also forwards signals to the job. When the job's first process has ended, the module `ending`
//! deals with the remaining ones. The result is a [`Verdict`], which tells the caller whether the
//! locks may be released.

mod ending;

use super::args::ExecOptions;
use super::drain::Drain;
use super::group::Group;
use super::job::Job;
use super::link::Link;
use super::locks::Locks;
use super::message::{Order, Report, Schedule};
use super::process::{Process, describe};
use super::renewal::News;
use super::signals::{Caught, Signals, Target};
use super::terminal::{INTERRUPTED, Terminal};
use super::{WATCHDOG, environment, myself, register};
use crate::duration::human;
use crate::exec_args::ForwardTo;
use crate::{args, notice, service};
use leasehold_client::renewal::Renewal;
use leasehold_client::{BootInstant, Error};
use rustix::process::{Pid, Signal, WaitOptions, wait};
use std::future::pending;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;
use tokio::io::unix::AsyncFd;

/// If the renewals of one lock have produced more schedules than this since the watchdog's last
/// acknowledgement, the watchdog counts as frozen.
const UNACKNOWLEDGED_MAX: u32 = 1;

/// How the job has ended.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The job ended within the validity of the lock, and none of its processes still works.
    Ended {
        code: u8,
        /// Who gets SIGINT after the release, if Ctrl-C ended the job.
        interrupt: Option<Target>,
    },
    /// The job's first process ended in time, but processes remain that we lack the permission to
    /// signal. The lock must not be released.
    Left { code: u8, why: String },
    /// The job was stopped to protect the lock, or ended after its validity. The text says why.
    Lost(String),
    /// The job did not start. The text says why.
    NotStarted(String),
}

enum Event {
    /// A message from the watchdog, or `None` if the watchdog has died.
    Report(Option<Report>),
    /// The result of an attempt to renew a lock.
    News(News),
    Signal(Caught),
    /// The watchdog should have killed the job by now.
    Overdue,
}

/// The state of the process that runs the user's command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstProcess {
    Running,
    /// A signal such as SIGSTOP has suspended the process.
    Suspended,
    /// The process has ended, or has been sent SIGKILL.
    Gone,
}

/// How the renewals of one lock are going.
#[derive(Clone, Default)]
struct Status {
    /// How many schedules this lock's renewals have produced since the watchdog's last
    /// acknowledgement.
    unacknowledged: u32,
    /// Whether the user has had a warning since the last confirmed renewal.
    warned: bool,
    /// Why the lock is not being renewed, for the message if it is lost.
    reason: Option<String>,
}

pub(crate) struct Supervisor<'a> {
    options: &'a ExecOptions,
    locks: &'a mut Locks,
    /// The status of each lock, in the order of `locks.held`.
    statuses: Vec<Status>,
    /// The index of a lock that the service has ended.
    ended: Option<usize>,
    /// How long before the end of the validity the job gets SIGTERM.
    margin: Duration,
    /// The socket to the watchdog.
    link: AsyncFd<Link>,
    watchdog: Pid,
    /// The watchdog's entry in the process table. It is read right after the spawn, because the
    /// watchdog may be gone by the time its first report is handled.
    watchdog_process: Option<Process>,
    watchdog_lives: bool,
    /// Whether the children of this process may still be reaped. That ends with the watchdog's
    /// death, because the job's first process is then among them, and reaping it would free its
    /// group's id for reuse.
    reaping: bool,
    /// [`Event::Overdue`] has happened.
    was_overdue: bool,
    signals: &'a mut Signals,
    terminal: Option<Terminal>,
    /// `None` until the watchdog has reported the job's process group.
    job: Option<Job>,
    /// Which processes of the job have been asked to stop.
    drain: Drain,
    /// The signals to deliver once `job` is known.
    early: Vec<Signal>,
    /// The end of the validity of the lock that expires first.
    until: BootInstant,
    /// Whether a lock counts as lost, so that the job has been sent SIGTERM or SIGKILL.
    is_lost: bool,
    first_process: FirstProcess,
    /// Whether the leftovers may still finish by themselves.
    is_waiting: bool,
    /// The leftovers that `exec` has stopped before they had finished.
    stopped: Vec<Process>,
}

impl<'a> Supervisor<'a> {
    /// Starts the watchdog and lets it start the job.
    pub(crate) fn start(
        options: &'a ExecOptions,
        locks: &'a mut Locks,
        signals: &'a mut Signals,
    ) -> io::Result<Self> {
        let until = locks.until();
        // Use the granted TTL, because a policy may have shortened the one that we asked for.
        let margin = options.margin(locks.shortest_ttl());
        let terminal = Terminal::open();
        let (link, theirs) = Link::pair()?;
        // Nothing may fail after the order to start: an error must mean that the job has not run.
        let link = register(link)?;
        let mut watchdog = myself(WATCHDOG);
        if options.has_own_credential {
            watchdog.env_remove(service::CREDENTIAL_FILE);
            watchdog.env_remove(service::CREDENTIAL_COMMAND);
        }
        // The job does not inherit a credential that `exec` got from a flag or from
        // `LEASEHOLD_CREDENTIAL`. Remove the directory of secrets too, or the job would fall back
        // on the admin's secret in there.
        if options.has_own_credential || std::env::var_os(service::CREDENTIAL).is_some() {
            watchdog.env_remove(service::SECRETS_DIR);
        }
        environment::set(&mut watchdog, options, &locks.held)?;
        let watchdog = watchdog
            .arg("--")
            .args(&options.command)
            .env_remove(service::CREDENTIAL)
            .process_group(0)
            .stdin(theirs)
            .spawn()?;
        let watchdog = Pid::from_child(&watchdog);
        let order = Order::Start {
            schedule: Schedule::new(until, margin),
            terminal: terminal.as_ref().is_some_and(Terminal::goes_to_job),
            watchdog: watchdog.as_raw_pid(),
        };
        let (input, output, error) = (io::stdin(), io::stdout(), io::stderr());
        link.get_ref().send(&order, &[input.as_fd(), output.as_fd(), error.as_fd()])?;

        Ok(Self {
            statuses: vec![Status::default(); locks.held.len()],
            locks,
            ended: None,
            margin,
            link,
            watchdog,
            watchdog_process: Process::read(watchdog.as_raw_pid()),
            watchdog_lives: true,
            reaping: true,
            was_overdue: false,
            signals,
            terminal,
            job: None,
            options,
            drain: Drain::default(),
            early: Vec::new(),
            until,
            is_lost: false,
            first_process: FirstProcess::Running,
            is_waiting: false,
            stopped: Vec::new(),
        })
    }

    /// Supervises the job until all its processes have ended, or only processes remain that we lack
    /// the permission to signal.
    pub(crate) async fn run(mut self) -> Verdict {
        let verdict = loop {
            let event = self.next().await;
            if let Some(verdict) = self.handle(event) {
                break verdict;
            }
        };
        let was_requested = self.drain.is_requested;
        let remaining = self.end_leftovers(&verdict).await;
        if let Some(terminal) = &self.terminal {
            terminal.take_back();
        }
        let verdict = match verdict {
            Verdict::Ended { .. } if self.is_lost => self.lost(),
            Verdict::Ended { code, mut interrupt } => {
                if self.drain.is_requested && !was_requested {
                    // If Ctrl-C has ended the wait, it must end a calling script too.
                    let terminal = self.terminal.as_ref();
                    interrupt = terminal.and_then(|it| it.interrupt_target(INTERRUPTED, false));
                }
                Verdict::Ended { code: self.account_for_stopped(code), interrupt }
            }
            other => other,
        };
        // The watchdog is about to exit. The daemons that it has adopted must not become our
        // children, or an enclosing `exec` would take them for part of its job and kill them.
        let _ = rustix::process::set_child_subreaper(None);
        let serves_daemons = !self.is_lost && remaining.members.len() > remaining.working.len();
        let _ = self.link.get_ref().send(&Order::Farewell { serves_daemons }, &[]);
        if remaining.working.is_empty() {
            return verdict;
        }
        let rest = format!(
            "the job has processes of other users, which `exec` may not signal: {}",
            describe(&remaining.working)
        );
        match verdict {
            Verdict::Ended { code, .. } => Verdict::Left { code, why: rest },
            Verdict::Lost(why) => Verdict::Lost(format!("{why}, but {rest}")),
            other => other,
        }
    }

    async fn next(&mut self) -> Event {
        let overdue = self.overdue();
        tokio::select! {
            // Watchdog reports come first: it may have acted on time while we were frozen.
            biased;
            report = report(&self.link), if self.watchdog_lives => Event::Report(report),
            () = overdue.reached(), if !self.was_overdue => Event::Overdue,
            signal = self.signals.next() => Event::Signal(signal),
            Some(news) = self.locks.news.recv() => Event::News(news),
            else => pending().await,
        }
    }

    fn handle(&mut self, event: Event) -> Option<Verdict> {
        match event {
            Event::Report(report) => return self.handle_report(report),
            Event::News(news) => self.handle_renewal(news),
            Event::Signal(signal) => self.handle_signal(signal),
            Event::Overdue => {
                // The watchdog is or was frozen. The job must die before another client gets the
                // lock.
                self.was_overdue = true;
                self.mark_lost();
                self.kill();
                return Some(self.lost());
            }
        }
        None
    }

    fn handle_report(&mut self, report: Option<Report>) -> Option<Verdict> {
        match report {
            Some(Report::Group(number)) => {
                let watchdog = self.watchdog_process.take();
                self.job = Group::from_raw(number).map(|first| Job::new(first, watchdog));
                for signal in std::mem::take(&mut self.early) {
                    match signal {
                        Signal::KILL => self.kill(),
                        _ => self.forward(signal, self.options.forward_to),
                    }
                }
            }
            Some(Report::Claim(session)) => self.job.as_mut()?.add_session(session),
            // Our own kill begins with SIGSTOP, which must not be taken for a suspension of the
            // job.
            Some(Report::Stopped(_) | Report::Continued)
                if self.first_process == FirstProcess::Gone => {}
            Some(Report::Stopped(signal)) => {
                self.handle_suspension(Signal::from_named_raw(signal).unwrap_or(Signal::STOP))
            }
            Some(Report::Continued) => {
                self.first_process = FirstProcess::Running;
                self.update_pause();
            }
            Some(Report::Acknowledged) => {
                for status in &mut self.statuses {
                    status.unacknowledged = 0;
                }
                self.update_pause();
            }
            Some(Report::TermSent | Report::Killed) => {
                self.note_watchdogs_signal();
                self.mark_lost();
            }
            Some(Report::Ended { code, at, interrupted, has_started }) => {
                self.locks.is_unused = !has_started;
                let verdict = self.judge(code, at, interrupted);
                if matches!(verdict, Verdict::Ended { interrupt: Some(Target::Pipeline), .. }) {
                    self.note_ctrl_c();
                }
                self.first_process = FirstProcess::Gone;
                self.update_pause();
                return Some(verdict);
            }
            None => {
                self.watchdog_lives = false;
                self.mark_lost();
                self.kill();
                self.set_reasons(
                    "the job's watchdog process died, and could no longer stop the job before its \
                     lock expires",
                );
                return Some(match self.job {
                    Some(_) => self.lost(),
                    None => Verdict::NotStarted("the job's watchdog process exited".to_owned()),
                });
            }
        }
        None
    }

    /// Records that a lock is lost, and stops all renewals for good. Once the job has been
    /// signalled to end for this reason, a late renewal must not keep its locks.
    fn mark_lost(&mut self) {
        self.is_lost = true;
        self.locks.stop_renewing();
    }

    /// The verdict for a job whose first process ended at `at`. `interrupted` says whether SIGINT
    /// killed it.
    fn judge(&self, code: u8, at: BootInstant, interrupted: bool) -> Verdict {
        if self.is_lost || at >= self.until.as_of(at) {
            return self.lost();
        }
        let terminal = self.terminal.as_ref();
        let interrupt = terminal.and_then(|it| it.interrupt_target(code, interrupted));
        Verdict::Ended { code, interrupt }
    }

    /// The verdict for a lost lock, with the best known reason.
    fn lost(&self) -> Verdict {
        let index = self.ended.unwrap_or_else(|| self.locks.first_to_end());
        let which = match self.locks.held.len() {
            1 => String::new(),
            _ => format!("{} is lost: ", self.resource(index)),
        };
        let reason = self.statuses[index].reason.as_deref();
        let reason = reason.unwrap_or(
            "`leasehold exec` was paused or delayed, and did not renew the lock in time",
        );
        let jump = BootInstant::now().jump_since(self.until).map(|jump| {
            format!(
                "the wall clock jumped ahead by {}, which counts against the lock's TTL; ",
                human(args::ms(jump))
            )
        });
        Verdict::Lost(format!("{which}{}{reason}; the job was ended", jump.unwrap_or_default()))
    }

    fn resource(&self, index: usize) -> &str {
        &self.locks.held[index].grant.resource
    }

    fn handle_renewal(&mut self, news: News) {
        let index = news.index;
        match news.renewal {
            // A confirmation after the end of the validity does not undo the loss. The event
            // `Overdue` will end the job.
            Renewal::Confirmed(_) if self.until.has_passed() => {}
            Renewal::Confirmed(reply) => {
                self.locks.confirm(index, reply.valid_until());
                self.until = self.locks.until();
                self.statuses[index].reason = None;
                if std::mem::take(&mut self.statuses[index].warned) {
                    notice::coded(
                        "back",
                        &format!("{}: lock renewal has recovered", self.resource(index)),
                    );
                }
                let schedule = Schedule::new(self.until, self.margin);
                let _ = self.link.get_ref().send(&Order::Until(schedule), &[]);
                self.statuses[index].unacknowledged += 1;
                self.update_pause();
            }
            // Renewals go on: an operator may change the policy in time.
            Renewal::Failed(Error::Denied(problem)) if problem.policy.is_some() => {
                self.warn(index, "policy_denied", &problem.detail);
                self.statuses[index].reason =
                    Some(format!("the lock was not renewed: {}", problem.detail));
            }
            Renewal::Failed(why) => {
                if news.outage {
                    self.warn(index, "uncertain", &why.to_string());
                }
                self.statuses[index].reason =
                    Some(format!("no renewal was confirmed in time ({why})"));
            }
            Renewal::Draining => {
                self.warn(index, "draining", "an operator requested the release of the lock");
                self.statuses[index].reason =
                    Some("an operator force-released the lock".to_owned());
            }
            Renewal::Ended(_, why) => {
                self.statuses[index].reason = Some(why);
                self.ended = Some(index);
                self.mark_lost();
                self.kill();
            }
        }
    }

    /// Warns that the lock at `index` is at risk, once until its next confirmed renewal. `word` is
    /// the code of the message.
    fn warn(&mut self, index: usize, word: &str, why: &str) {
        let left = self.locks.held[index].until.saturating_sub(self.margin).remaining();
        if !std::mem::replace(&mut self.statuses[index].warned, true) {
            let left = human(args::ms(left));
            // Write through a queue from here on. If the job has filled the pipe of standard error,
            // a direct write would block this thread, and with it the renewals.
            crate::log::STDERR.start();
            notice::coded(
                word,
                &format!(
                    "{}: {why}; the job will be stopped in {left} at the latest",
                    self.resource(index)
                ),
            );
        }
    }

    fn handle_signal(&mut self, caught: Caught) {
        let group = self.first_group();
        let for_job = match (caught.signal, &mut self.terminal) {
            (Signal::CHILD, _) => return self.reap(),
            (_, Some(terminal)) => terminal.pass_on(caught, group),
            (signal, None) => Some(signal),
        };
        if let Some(signal) = for_job {
            let to = if caught.from_terminal { ForwardTo::Group } else { self.options.forward_to };
            self.forward(signal, to);
        }
    }

    /// Reacts to `signal` having suspended the job's first process. The job is continued if it only
    /// needed the terminal, or if no shell could continue it. Otherwise the renewals pause, so that
    /// a suspended job does not keep its lock for ever.
    fn handle_suspension(&mut self, signal: Signal) {
        if let Some(group) = self.first_group()
            && let Some(terminal) = &mut self.terminal
            && terminal.job_stopped(signal, group)
        {
            return self.forward(Signal::CONT, ForwardTo::Group);
        }
        self.first_process = FirstProcess::Suspended;
        self.update_pause();
    }

    /// Pauses the renewals while the job is suspended or the watchdog does not respond, and resumes
    /// them otherwise. A frozen watchdog could not end the job if `exec` were killed.
    fn update_pause(&mut self) {
        let unguarded = self.statuses.iter().position(|it| it.unacknowledged > UNACKNOWLEDGED_MAX);
        if let Some(index) = unguarded {
            self.warn(
                index,
                "unguarded",
                "the job's watchdog process does not answer, so renewal is paused",
            );
            self.set_reasons(
                "the job's watchdog process did not answer, so the lock was not renewed",
            );
        }
        let is_suspended = self.first_process == FirstProcess::Suspended;
        if is_suspended {
            self.set_reasons("the job was stopped by a signal, so its lock was not renewed");
        }
        self.locks.paused.send_replace(is_suspended || unguarded.is_some());
    }

    fn set_reasons(&mut self, reason: &str) {
        for status in &mut self.statuses {
            status.reason = Some(reason.to_owned());
        }
    }

    fn first_group(&self) -> Option<Group> {
        self.job.as_ref().map(|job| job.first)
    }

    /// Reaps the orphans that this process has inherited, until the watchdog dies. After that, the
    /// job's first process may be among them. Reaping it would free the id of the job's process
    /// group, and a later signal could hit an unrelated group.
    fn reap(&mut self) {
        while self.reaping {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((dead, _))) if dead == self.watchdog => self.reaping = false,
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// The instant at which `exec` kills the job itself. The watchdog should have done so half a
    /// margin before the validity ends, and this leaves a quarter of the margin for our own kill.
    fn overdue(&self) -> BootInstant {
        self.until.saturating_sub(self.margin / 4)
    }
}

/// The watchdog's next report, or `None` if the watchdog has died.
async fn report(link: &AsyncFd<Link>) -> Option<Report> {
    loop {
        let Ok(mut ready) = link.readable().await else { return None };
        match ready.try_io(|link| link.get_ref().try_receive()) {
            Ok(Ok(Some((report, _)))) => return Some(report),
            Ok(Ok(None)) => return None,
            Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(Err(_)) => return None,
            Err(_would_block) => {}
        }
    }
}
