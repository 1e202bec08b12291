//! The command versions, which let members of different releases share one log.
//!
//! Every command needs a minimum version, and the cluster has a current version in its replicated
//! state. The leader raises the cluster's version only when all members support the new one, and
//! proposes no command that needs a higher one. So no member gets a command that it cannot apply.
//!
//! A *ticket* is a waiter's place in a lock's queue. It is *detached* while its client has no open
//! request for it.

use super::Command;
use super::ending::LeftHow;
use super::operator::{Action, Stage};

impl Command {
    /// The version that every cluster begins with.
    pub const FIRST: u16 = 1;
    /// Version 2 adds client addresses, the times of last renewals, the token floor (a number that
    /// all new tokens exceed) and [`Stage::Done`].
    pub const SECOND: u16 = 2;
    /// Version 3 adds the catalog, which stores policies. If an acquire opens a lease of its own,
    /// this version also shortens that lease's TTL to the longest that the policies allow, instead
    /// of refusing the acquire.
    pub const THIRD: u16 = 3;
    /// Version 4 adds [`Action::PauseGrants`], [`Action::ResumeGrants`], [`Action::RefuseCatalog`],
    /// [`LeftHow::Denied`] and the shares of domains, by which an overloaded cluster divides its
    /// capacity.
    pub const FOURTH: u16 = 4;
    /// Version 5 adds semaphores: [`Acquire::permits`](super::Acquire::permits).
    pub const FIFTH: u16 = 5;
    /// Version 6 adds no command, but changes two rules for detached tickets. While the lock is
    /// held, later requests cannot pass such a ticket. It also counts in deadlock detection.
    pub const SIXTH: u16 = 6;
    /// Version 7 adds [approvals](crate::approval) and [`Command::Withdraw`].
    ///
    /// It also changes two rules. Later requests can pass a detached ticket whenever the holders
    /// would admit that ticket. And the timestamps of records go on advancing after the wall clock
    /// was set back.
    pub const SEVENTH: u16 = 7;
    /// Version 8 adds the hold targets of domains: the time for which their locks should be held at
    /// most.
    ///
    /// The table remembers a limited number of ended requests for each client. This version exempts
    /// the cluster's newest ones from that limit, so that a busy client's request ids are not
    /// forgotten within milliseconds.
    pub const EIGHTH: u16 = 8;
    /// Version 9 adds [jobs](crate::job), the outcomes of releases, and the settings in audit
    /// records.
    pub const NINTH: u16 = 9;
    /// The lowest version at which a leader serves requests. A new leader first raises an older
    /// cluster to this version, so the rules of lower versions are needed only to replay old logs.
    pub const OLDEST_SERVED: u16 = Self::EIGHTH;
    /// The highest version that this build applies.
    pub const NEWEST: u16 = Self::NINTH;

    /// The lowest version that a node must support to apply this command.
    ///
    /// A command with new fields or a new effect counts as a new command, and needs a new version.
    /// The old command must keep its effect, or two releases would derive different states from one
    /// log.
    #[must_use]
    pub fn version(&self) -> u16 {
        match self {
            Self::RaiseCommandVersion { to } => *to,
            Self::Finish(..) | Self::SweepJobs { .. } => Self::NINTH,
            Self::Acquire(request) if request.job.is_some() => Self::NINTH,
            Self::Administer(order) if order.settings.is_some() => Self::NINTH,
            Self::WriteCatalog(write) if write.audit_settings().is_some() => Self::NINTH,
            Self::Withdraw(_) => Self::SEVENTH,
            Self::Approve(_) | Self::Renew { approved_in: Some(_), .. } => Self::SEVENTH,
            Self::Acquire(request) if !request.approval.is_default() => Self::SEVENTH,
            Self::WriteCatalog(write) if write.rebinds.is_some() => Self::SEVENTH,
            Self::WriteCatalog(_) => Self::THIRD,
            Self::Leave { how: LeftHow::Denied, .. } => Self::FOURTH,
            Self::Administer(order) => match order.action {
                Action::ForgetJob { .. } => Self::NINTH,
                Action::PauseGrants { .. }
                | Action::ResumeGrants
                | Action::RefuseCatalog { .. } => Self::FOURTH,
                Action::SetDomain { limits: Some(limits), .. }
                    if limits.hold_target_ms.is_some() =>
                {
                    Self::EIGHTH
                }
                Action::SetDomain { limits: Some(limits), .. } if limits.share.is_set() => {
                    Self::FOURTH
                }
                Action::ChangeCatalog { .. } => Self::THIRD,
                Action::ChangeCluster { stage: Stage::Done, .. } => Self::SECOND,
                Action::ChangeCluster { .. }
                | Action::ForceRelease { .. }
                | Action::RevokeLease { .. }
                | Action::SetDomain { .. } => Self::FIRST,
            },
            Self::RaiseTokenFloor { .. } | Self::NoteRenewals(_) => Self::SECOND,
            Self::Acquire(request) if request.permits.is_some() => Self::FIFTH,
            Self::Acquire(request) if request.address.is_some() => Self::SECOND,
            Self::OpenLease(request) if request.address.is_some() => Self::SECOND,
            Self::Acquire(_)
            | Self::Release(_)
            | Self::OpenLease(_)
            | Self::Renew { .. }
            | Self::EndLease { .. }
            | Self::CancelWait { .. }
            | Self::Expire { .. }
            | Self::EndDrained { .. }
            | Self::PassOn { .. }
            | Self::Detach { .. }
            | Self::Leave { .. }
            | Self::Continue { .. }
            | Self::Trim { .. }
            | Self::Bootstrap { .. }
            | Self::SetLimits(_)
            | Self::ConfirmEnded { .. }
            | Self::EndGrantPause { .. } => Self::FIRST,
        }
    }

    /// Removes the settings from the command's audit record. Its effect on the state stays the
    /// same.
    pub fn drop_audit_settings(&mut self) {
        match self {
            Self::Administer(order) => order.settings = None,
            Self::WriteCatalog(write) => write.audit.iter_mut().for_each(|it| it.settings = None),
            _ => {}
        }
    }
}
