//! What can happen in a night, and in which order it does.

use leasehold_harness::{Random, by_tier};

use super::log::{Call, Log, Outcome};
use super::{LOCKS, QUIET_LOCK};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Queues,
    Freeze,
    BadCredentials,
    ForcedReleases,
    Mistakes,
    FloodRules,
    Calm,
    HandOver,
    CrashLeader,
    CrashTwoAcrossMinute,
    CrashAfterIdling,
    CrashAll,
    CrashAllIdle,
    StopAll,
    LoseQuorum,
    ReplaceMember,
    RemoveLeader,
    IsolateFollower,
    FreezeLeader,
    FreezeAll,
    HoldSyncs,
}

impl Step {
    const WORK: [Self; 5] =
        [Self::Queues, Self::Freeze, Self::BadCredentials, Self::ForcedReleases, Self::Mistakes];

    /// The steps for a cluster of this size. The short night leaves the slow ones to the scenes.
    pub(super) fn draw(size: u64, random: &mut Random) -> Vec<Self> {
        let mut steps = Self::WORK.to_vec();
        steps.push(Self::CrashLeader);
        let mut long = vec![Self::FloodRules, Self::HoldSyncs];
        // Each of these takes about a minute.
        let mut slow = vec![Self::CrashAfterIdling, Self::CrashAllIdle];
        if size == 1 {
            steps.push(Self::FreezeAll);
        } else {
            steps.extend([Self::HandOver, Self::LoseQuorum, Self::ReplaceMember]);
            long.extend([Self::IsolateFollower, Self::FreezeLeader, Self::RemoveLeader]);
            slow.push(Self::CrashTwoAcrossMinute);
        }
        long.extend(random.some_of(&[Self::Calm, Self::Calm, Self::CrashAll, Self::StopAll], 60));
        long.extend(slow.into_iter().filter(|_| random.chance(35)));
        steps.extend(by_tier(Vec::new(), long));
        random.shuffled(steps)
    }

    /// The work that has left nothing to compare at some lock.
    pub(super) fn unproven(log: &Log) -> Vec<Self> {
        let is_proven = |step: Self, lock: &str| {
            let counts = |call: &Call| call.lock == lock && !log.may_lack(call);
            let has = |outcome| log.calls.iter().any(|it| it.outcome == outcome && counts(it));
            match step {
                Self::Queues => has(Outcome::Shed) && log.waits.iter().any(|it| counts(&it.call)),
                Self::Freeze => has(Outcome::Denied),
                Self::BadCredentials => has(Outcome::BadCredential) && has(Outcome::Stranger),
                Self::Mistakes => has(Outcome::Mistaken) && has(Outcome::Held),
                _ => log.actions.iter().any(|it| it.lock == Some(lock)),
            }
        };
        let is_unproven = |step: &Self| {
            let locks: &[&str] = if *step == Self::Mistakes { &[QUIET_LOCK] } else { &LOCKS };
            !locks.iter().all(|lock| is_proven(*step, lock))
        };
        Self::WORK.into_iter().filter(is_unproven).collect()
    }
}
