//! The command versions, which let members of different releases share one log.

use super::Command;
use super::ending::LeftHow;
use super::operator::{Action, Stage};
use crate::approval::Approval;

impl Command {
    /// The version that every cluster begins with.
    pub const FIRST: u16 = 1;
    /// Adds client addresses, last renewals, the token floor and [`Stage::Done`].
    pub const SECOND: u16 = 2;
    /// Adds the catalog, and shortens a single lease to its cap.
    pub const THIRD: u16 = 3;
    /// Adds [`Action::PauseGrants`], [`Action::ResumeGrants`], [`Action::RefuseCatalog`],
    /// [`LeftHow::Denied`] and the shares of domains.
    pub const FOURTH: u16 = 4;
    /// Adds [`Acquire::permits`](super::Acquire::permits).
    pub const FIFTH: u16 = 5;
    /// Adds no command. A detached ticket keeps later requests out of a lock that is held, and counts
    /// in deadlock detection.
    pub const SIXTH: u16 = 6;
    /// Adds [approvals](crate::approval) and [`Command::Withdraw`].
    /// A detached ticket keeps later requests out only while the
    /// holders would not admit it. Stamps go on advancing after the wall clock was set back.
    pub const SEVENTH: u16 = 7;
    /// The highest version that this build applies.
    pub const NEWEST: u16 = Self::SEVENTH;

    /// Drops approvals and display-only fields that are too new for `command_version`, so that a cluster
    /// keeps granting during an upgrade.
    pub fn fit_to_version(&mut self, command_version: u16) {
        match self {
            _ if command_version >= Self::SEVENTH => {}
            Self::Acquire(request) => request.approval = Approval::default(),
            Self::Renew { approved_in, .. } => *approved_in = None,
            Self::WriteCatalog(write) => write.rebinds = None,
            _ => {}
        }
        match self {
            Self::Acquire(request) if command_version < Self::SECOND => request.address = None,
            Self::OpenLease(request) if command_version < Self::SECOND => request.address = None,
            Self::Leave { how: how @ LeftHow::Denied, .. } if command_version < Self::FOURTH => {
                *how = LeftHow::TimedOut;
            }
            _ => {}
        }
    }

    /// The lowest version that a node must support to apply this command.
    ///
    /// Changed fields or a changed effect make a new command. The old one keeps its effect, or two
    /// releases would disagree about one log.
    #[must_use]
    pub fn version(&self) -> u16 {
        match self {
            Self::RaiseCommandVersion { to } => *to,
            Self::Withdraw(_) => Self::SEVENTH,
            Self::Approve(_) | Self::Renew { approved_in: Some(_), .. } => Self::SEVENTH,
            Self::Acquire(request) if !request.approval.is_default() => Self::SEVENTH,
            Self::WriteCatalog(write) if write.rebinds.is_some() => Self::SEVENTH,
            Self::WriteCatalog(_) => Self::THIRD,
            Self::Leave { how: LeftHow::Denied, .. } => Self::FOURTH,
            Self::Administer(order) => match order.action {
                Action::PauseGrants { .. }
                | Action::ResumeGrants
                | Action::RefuseCatalog { .. } => Self::FOURTH,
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
}
