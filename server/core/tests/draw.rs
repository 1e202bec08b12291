//! Random histories. A seed becomes a command by consulting the table, so most commands refer to
//! existing items and some do not.

use crate::line::{changed, order, parse};
use leasehold_core::command::{
    Acquire, Action, Basis, Caller, ClusterChange, Command, Expected, ForceWhen, GrantRef, Holding,
    LeftHow, Metadata, Mode, OpenLease, Report, RunRequest, Stage, Withdraw, WorkOutcome,
};
use leasehold_core::limits::{DomainLimits, Limits, Share};
use leasehold_core::name::{ClientId, Owner, Period, Principal, RequestId, ResourceName};
use leasehold_core::outcome::Grant;
use leasehold_core::row::Ticket;
use leasehold_core::{
    Approval, ClusterId, Covers, Header, LeaseId, LockTable, Revision, TicketId, Token,
};
use proptest::prelude::*;
use std::fmt;
use std::sync::Arc;

/// Longer than a job with a single run is kept.
const LEAP_MS: u64 = 36 * 86_400_000;
/// A history with this share of commands for jobs has few names, so that one job gets many runs.
const MOSTLY_JOBS: u8 = 90;

/// The seed of a command. All zeros gives the simplest one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seed {
    kind: u8,
    who: u8,
    what: u8,
    pick: u16,
    flags: u16,
    /// A high one makes it a command for jobs.
    share: u8,
    dice: u16,
}

/// The seed of an entry, including term changes and clock steps.
#[derive(Debug, Clone)]
pub(crate) struct EntrySeed {
    term: bool,
    ms: u16,
    /// Decides whether the clock steps, in a history with jobs.
    clock: u8,
    commands: Vec<Seed>,
}

/// The seed of a history: its limits and entries.
#[derive(Clone)]
pub(crate) struct HistorySeed {
    pub(crate) tight: bool,
    /// Without priorities, queues are in order of arrival.
    pub(crate) priorities: bool,
    /// Otherwise it begins with the first command version, which may rise.
    begins_with_newest: bool,
    /// The share of commands that are for jobs, once the command version allows them.
    job_percent: u8,
    pub(crate) entries: Vec<EntrySeed>,
}

/// Omits the seeds: a failure prints the history as a scenario instead.
impl fmt::Debug for HistorySeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} entries, tight={} priorities={}",
            self.entries.len(),
            self.tight,
            self.priorities
        )
    }
}

/// Histories of up to `max` entries.
pub(crate) fn histories(max: usize) -> impl Strategy<Value = HistorySeed> {
    let seed = (0u8..100, 0u8..4, 0u8..8, any::<u16>(), any::<u16>(), 0u8..100, any::<u16>())
        .prop_map(|(kind, who, what, pick, flags, share, dice)| Seed {
            kind,
            who,
            what,
            pick,
            flags,
            share,
            dice,
        });
    // Most entries carry one command; some carry a few, as batches do.
    let commands = prop_oneof![4 => prop::collection::vec(seed.clone(), 1..2), 1 => prop::collection::vec(seed, 2..5)];
    let entry = (prop::bool::weighted(0.02), 0u16..200, any::<u8>(), commands)
        .prop_map(|(term, ms, clock, commands)| EntrySeed { term, ms, clock, commands });
    let entries = prop::collection::vec(entry, 1..max);
    // Jobs crowd out the rare events of queues, so most histories have none.
    let job_percent = prop_oneof![6 => Just(0), 2 => Just(50), 1 => Just(MOSTLY_JOBS)];
    (any::<bool>(), any::<bool>(), any::<bool>(), job_percent, entries).prop_map(
        |(tight, priorities, begins_with_newest, job_percent, entries)| HistorySeed {
            tight,
            priorities,
            begins_with_newest: begins_with_newest || job_percent > 0,
            job_percent,
            entries,
        },
    )
}

/// Bounds so small that a short history meets all of them.
pub(crate) fn limits(tight: bool) -> Limits {
    let pairs: &[(&str, &str)] = if tight {
        &[
            ("queue_max", "4"),
            ("client_tickets_max", "2"),
            ("tickets_max", "5"),
            ("grants_max", "12"),
            ("leases_max", "12"),
            ("lease_items_max", "6"),
            ("metadata_bytes_max", "24"),
            ("client_ended_max", "3"),
            ("ended_max", "7"),
            ("piece_max", "2"),
            ("overtaken_max", "2"),
        ]
    } else {
        &[("piece_max", "3"), ("overtaken_max", "4"), ("client_ended_max", "8")]
    };
    changed(&Limits::default(), pairs)
}

/// Generates a history. Tracks the next header and the used ids.
#[derive(Debug)]
pub(crate) struct Drawer {
    header: Header,
    next_lease: u128,
    priorities: bool,
    begins_with_newest: bool,
    job_percent: u8,
}

impl Drawer {
    pub(crate) fn new(seed: &HistorySeed) -> Self {
        Self {
            header: Header { term: 1, at_ms: 1_000 },
            next_lease: 1,
            priorities: seed.priorities,
            begins_with_newest: seed.begins_with_newest,
            job_percent: seed.job_percent,
        }
    }

    /// Draws the next entry from the current table.
    pub(crate) fn entry(&mut self, seed: &EntrySeed, table: &LockTable) -> (Header, Vec<Command>) {
        self.header.term += u64::from(seed.term);
        self.header.at_ms = self.next_date(seed);
        let mut commands = Vec::new();
        if self.begins_with_newest && table.command_version() < Command::NEWEST {
            commands.push(Command::RaiseCommandVersion { to: Command::NEWEST });
        }
        commands.extend(seed.commands.iter().map(|seed| self.command(*seed, table)));
        (self.header, commands)
    }

    /// All dates are before 2026, so the stamps just stand still while the clock is behind them.
    fn next_date(&self, seed: &EntrySeed) -> u64 {
        let (at_ms, ms) = (self.header.at_ms, u64::from(seed.ms));
        if self.job_percent == 0 {
            return at_ms + ms;
        }
        // Round steps often meet the very end of an at-least time.
        let ms = ms.next_multiple_of(50);
        match seed.clock {
            255 => at_ms + LEAP_MS,
            245.. if at_ms > LEAP_MS => at_ms - LEAP_MS,
            235.. if at_ms > 5 * ms => at_ms - 5 * ms,
            _ => at_ms + ms,
        }
    }

    /// Mostly ends what holds a lock, or else runs its job.
    fn job_command(&mut self, seed: Seed, table: &LockTable) -> Command {
        let what = if self.job_percent == MOSTLY_JOBS { seed.what / 7 * 7 } else { seed.what };
        let seed = Seed { what, ..seed };
        let resource = resource(what);
        let holder = table.grants().find(|grant| grant.resource == resource).map(|it| &**it);
        let term = self.header.term;
        match (seed.kind, holder) {
            (0..10, _) => Command::SweepJobs { quiet_max: u64::from(seed.pick % 5) },
            (10..12, _) => order(Action::ForgetJob { resource }),
            (12..20, _) => Command::Acquire(Box::new(self.acquire(seed, table))),
            (20..26, Some(_)) => withdraw(Seed { flags: 0, ..seed }, holder, None),
            (26..32, Some(grant)) => Command::Expire { leases: vec![grant.lease], term },
            (32..35, Some(_)) => force(seed, holder, table),
            (35..40, Some(grant)) => Command::Acquire(Box::new(self.run_again(seed, grant, table))),
            (40..94, Some(_)) => Command::Finish(grant_ref(seed, holder, table), report(seed)),
            _ => Command::Acquire(Box::new(self.run(seed, table))),
        }
    }

    fn run(&mut self, seed: Seed, table: &LockTable) -> Acquire {
        // Some names are never pinned, so that a sweep has something to do.
        let may_pin = matches!(seed.what, 0 | 1 | 4);
        let mut dice = Dice::of(seed);
        let skew_ms = dice.pick(&[None, Some(0), Some(0), Some(300), Some(1_000)]);
        let period = dice.pick(&[None, None, None, Some("p"), Some("q")]).filter(|_| may_pin);
        let asked = RunRequest {
            // A request's fingerprint does not tell the date 0 from none.
            due_at_ms: skew_ms.map(|ms| self.header.at_ms.saturating_sub(ms).max(1)),
            at_least_ms: dice.pick(&[0, 0, 100, 100, 300, 1_500]),
            period: period.map(|text| Period::parse(text).expect("legal period")),
            until_success: dice.pick(&[false, false, true]),
            alert_after_ms: dice.pick(&[None, None, Some(200), Some(1_000)]).filter(|_| may_pin),
        };
        Acquire {
            basis: Basis::Single { lease: self.new_lease(seed), ttl_ms: 1_000 },
            mode: Mode::Exclusive,
            permits: None,
            wait: false,
            claim_ms: None,
            request_id: RequestId::parse(&format!("j{}", seed.pick % 64)).ok(),
            ttl_cap_ms: dice.pick(&[None, None, Some(500)]),
            job: Some(Box::new(asked)),
            ..self.acquire(seed, table)
        }
    }

    /// Repeats the request of a grant, or else reuses its id for another run.
    fn run_again(&mut self, seed: Seed, grant: &Grant, table: &LockTable) -> Acquire {
        let mut asked = self.run(seed, table);
        asked.owner = (*grant.owner).clone();
        (asked.request_id, asked.metadata) = (grant.request_id.clone(), grant.metadata.clone());
        let live = table.job(&grant.resource).and_then(|job| job.live_run());
        if let Some((job, run)) = asked.job.as_mut().zip(live.filter(|_| seed.who > 0)) {
            (job.due_at_ms, job.at_least_ms) = (run.due_at_ms, run.at_least_ms);
            (job.period, job.alert_after_ms) = (run.period.clone(), run.alert_after_ms);
        }
        asked
    }

    fn command(&mut self, seed: Seed, table: &LockTable) -> Command {
        let is_for_job = seed.share >= 100 - self.job_percent;
        if is_for_job && table.command_version() >= Command::NINTH {
            return self.job_command(seed, table);
        }
        // One decision in twenty is of another term.
        let term = self.header.term - u64::from(seed.flags % 20 == 19);
        let grant = pick(&table.grants().cloned().collect::<Vec<_>>(), seed.pick);
        let ticket = pick(&table.tickets().cloned().collect::<Vec<_>>(), seed.pick);
        let lease = self.lease(seed, table);
        let called: Vec<_> = table.tickets().filter(|it| it.called).map(|it| it.id).collect();
        match seed.kind {
            // A call is usually answered soon.
            0..10 if let Some(id) = pick(&called, seed.pick) => approve(seed, id, term, table),
            10 if let Some(ticket) = &ticket => approve(seed, ticket.id, term, table),
            11 => write_catalog(seed, table),
            0..40 => Command::Acquire(Box::new(self.acquire(seed, table))),
            40..44 => {
                let again = ticket.as_deref().and_then(|ticket| self.again(seed, ticket, table));
                Command::Acquire(Box::new(again.unwrap_or_else(|| self.acquire(seed, table))))
            }
            44..46 => withdraw(seed, grant.as_deref(), ticket.as_deref()),
            46..60 => Command::Release(grant_ref(seed, grant.as_deref(), table)),
            60..64 => Command::OpenLease(OpenLease {
                lease: self.new_lease(seed),
                owner: owner(seed.who),
                ttl_ms: ttl(seed),
                metadata: metadata(seed),
                address: address(seed),
            }),
            64..66 => Command::Renew {
                grant: grant_ref(seed, grant.as_deref(), table),
                ttl_ms: ttl(seed) * 2,
                approved_in: (seed.who == 1).then(|| approval(seed, table).catalog_version),
            },
            66..69 => Command::EndLease { lease, caller: caller(seed, None) },
            69..72 => match ticket
                .as_ref()
                .and_then(|ticket| ticket.request_id.clone().zip(Some(&ticket.owner)))
            {
                Some((request_id, owner)) => {
                    Command::CancelWait { owner: (**owner).clone(), request_id }
                }
                None => Command::CancelWait { owner: owner(seed.who), request_id: request(seed) },
            },
            72..75 => force(seed, grant.as_deref(), table),
            75..80 => Command::Expire { leases: self.leases(seed, table), term },
            80..81 => Command::EndDrained { token: token(grant.as_deref(), table), term },
            81..83 => {
                let wrong = u32::from(seed.flags % 12 == 4);
                let attachment = grant.as_ref().map_or(1, |grant| grant.attachment) + wrong;
                Command::PassOn { token: token(grant.as_deref(), table), attachment, term }
            }
            83..88 => {
                let (ticket, attachment) = place(seed, ticket.as_deref());
                Command::Detach { ticket, attachment, term }
            }
            88..91 => {
                let (ticket, attachment) = place(seed, ticket.as_deref());
                let how =
                    [LeftHow::TimedOut, LeftHow::Disconnected, LeftHow::Cancelled, LeftHow::Denied]
                        [usize::from(seed.flags / 12) % 4];
                Command::Leave { ticket, attachment, how, term }
            }
            91..92 => Command::NoteRenewals(vec![(lease, self.header.at_ms - 1)]),
            92..95 => Command::Continue { lease: table.ending_leases().next().unwrap_or(lease) },
            95..96 => Command::Trim {
                ended_before_ms: self.header.at_ms.saturating_sub(u64::from(seed.pick) % 2_000),
                history_before_ms: u64::from(seed.flags % 2),
            },
            96..97 if seed.pick.is_multiple_of(7) => Command::Bootstrap {
                cluster: ClusterId(1 + u128::from(seed.flags % 2)),
                limits: Box::new(new_limits(seed, table.limits())),
            },
            96..97 if seed.pick % 7 == 1 => {
                Command::RaiseCommandVersion { to: seed.flags % (Command::NEWEST + 1) }
            }
            96..97 if seed.pick % 7 == 2 => {
                Command::RaiseTokenFloor { floor: u64::from(seed.flags % 64) }
            }
            96..97 => Command::SetLimits(Box::new(new_limits(seed, table.limits()))),
            97..98 if seed.pick.is_multiple_of(5) => order(Action::RevokeLease { lease }),
            97..98 if seed.pick.is_multiple_of(11) => change_cluster(seed),
            97..98 => set_domain(seed, table),
            98 if seed.who == 0 => Command::RaiseCommandVersion { to: Command::THIRD },
            98 => write_catalog(seed, table),
            _ => Command::ConfirmEnded {
                lease,
                tokens: table
                    .lost_on(lease)
                    .iter()
                    .skip(usize::from(seed.pick % 2))
                    .map(|lost| lost.token)
                    .collect(),
            },
        }
    }

    fn acquire(&mut self, seed: Seed, table: &LockTable) -> Acquire {
        let bit = |n: u16| seed.flags >> n & 1 == 1;
        // Once in a while a lease that takes no second grant.
        let on = if seed.pick % 16 == 2 { self.lease(seed, table) } else { LeaseId(0) };
        let on = Some(on).filter(|id| id.0 > 0).or(pick(&explicit(table), seed.pick));
        let basis = match on.filter(|_| bit(0)) {
            Some(lease) => Basis::Explicit { lease },
            None => Basis::Single { lease: self.new_lease(seed), ttl_ms: ttl(seed) },
        };
        // Mostly the owner of the lease, sometimes another.
        let owner = match basis {
            Basis::Explicit { lease } if seed.pick % 16 != 1 => {
                table.lease(lease).map_or(owner(seed.who), |(owner, _)| (**owner).clone())
            }
            _ => owner(seed.who),
        };
        let mine =
            table.grants().filter(|grant| *grant.owner == owner).take(usize::from(seed.pick % 3));
        let holding = if bit(1) { mine.map(held).collect() } else { Vec::new() };
        Acquire {
            resource: resource(seed.what),
            owner,
            basis,
            mode: if bit(2) { Mode::Shared } else { Mode::Exclusive },
            permits: [None, Some(1), Some(2), Some(2), Some(3)][usize::from(seed.pick % 5)]
                .filter(|_| bit(2)),
            wait: bit(3) || bit(4),
            request_id: (bit(5) || bit(6)).then(|| request(seed)),
            claim_ms: (seed.pick % 32 == 3).then_some(500),
            keep_place: seed.pick % 32 == 4,
            holding,
            metadata: metadata(seed),
            address: address(seed),
            priority: if self.priorities && bit(7) { (seed.pick % 3) as u8 } else { 0 },
            ttl_cap_ms: (seed.pick % 16 == 5)
                .then(|| [1_000, 500, 499, 0][usize::from(seed.pick / 16 % 4)]),
            policies: None,
            approval: approval(seed, table),
            job: None,
        }
    }

    /// Repeats the request of a ticket.
    fn again(&mut self, seed: Seed, ticket: &Ticket, table: &LockTable) -> Option<Acquire> {
        let lease = table.lease_view(ticket.lease, 0)?;
        let basis = match lease.single {
            true => Basis::Single { lease: self.new_lease(seed), ttl_ms: lease.ttl_ms },
            false => Basis::Explicit { lease: lease.id },
        };
        let mut asked = self.acquire(seed, table);
        asked.resource = ticket.resource.clone();
        asked.owner = (*ticket.owner).clone();
        asked.request_id = Some(ticket.request_id.clone()?);
        asked.permits = ticket.permits;
        (asked.mode, asked.basis, asked.metadata) = (ticket.mode, basis, ticket.metadata.clone());
        Some(asked)
    }

    /// A new id, and once in a while one that was used before.
    fn new_lease(&mut self, seed: Seed) -> LeaseId {
        if seed.pick % 64 == 63 {
            return LeaseId(self.next_lease / 2);
        }
        self.next_lease += 1;
        LeaseId(self.next_lease - 1)
    }

    fn lease(&self, seed: Seed, table: &LockTable) -> LeaseId {
        let of_grants = table.grants().map(|grant| grant.lease);
        let all: Vec<LeaseId> = explicit(table).into_iter().chain(of_grants).collect();
        pick(&all, seed.pick)
            .filter(|_| seed.flags % 16 != 7)
            .unwrap_or(LeaseId(self.next_lease / 2))
    }

    fn leases(&self, seed: Seed, table: &LockTable) -> Vec<LeaseId> {
        (0..=seed.flags % 3)
            .map(|n| self.lease(Seed { pick: seed.pick.wrapping_add(n * 7), ..seed }, table))
            .collect()
    }
}

/// Makes independent choices from one number.
struct Dice(usize);

impl Dice {
    fn of(seed: Seed) -> Self {
        Self(seed.dice.into())
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        let picked = all[self.0 % all.len()];
        self.0 /= all.len();
        picked
    }
}

fn report(seed: Seed) -> Report {
    let mut dice = Dice::of(seed);
    let exit_code = dice.pick(&[None, Some(0), Some(3)]);
    let has_succeeded = dice.pick(&[Some(true), Some(true), Some(false), None]);
    Report {
        outcome: has_succeeded.map(|has_succeeded| WorkOutcome { has_succeeded, exit_code }),
        at_least_ms: dice.pick(&[None, None, None, None, Some(0), Some(700)]),
    }
}

/// Mostly of the present state, sometimes of an earlier one.
fn approval(seed: Seed, table: &LockTable) -> Approval {
    if table.command_version() < Command::SEVENTH {
        return Approval::default();
    }
    let covers = match seed.flags >> 13 {
        4 => Covers::GrantNow,
        5 | 6 => {
            Covers::GrantAfter(Token(table.last_token().0.saturating_sub(u64::from(seed.pick % 9))))
        }
        7 => Covers::PlaceOnly,
        _ => Covers::AnyGrant,
    };
    Approval::new(table.catalog().version().saturating_sub(u64::from(seed.pick % 11 == 1)), covers)
}

fn approve(seed: Seed, ticket: TicketId, term: u64, table: &LockTable) -> Command {
    let cap = if seed.who == 1 { "cap=1000" } else { "" };
    let approval = crate::print::approval(approval(seed, table));
    parse(&format!("approve {ticket} ttl=2000 {cap}{approval}"), term, table.limits())
}

fn withdraw(seed: Seed, grant: Option<&Grant>, ticket: Option<&Ticket>) -> Command {
    let live = match seed.flags % 3 {
        0 => grant.map(|it| (&it.owner, &it.request_id, &it.resource)),
        1 => ticket.map(|it| (&it.owner, &it.request_id, &it.resource)),
        _ => None,
    };
    Command::Withdraw(Box::new(match live {
        Some((owner, Some(id), resource)) => {
            Withdraw::new((**owner).clone(), id.clone(), resource.clone())
        }
        _ => Withdraw::new(owner(seed.who), request(seed), resource(seed.what)),
    }))
}

fn explicit(table: &LockTable) -> Vec<LeaseId> {
    let all = table.leases(None, None, usize::MAX).items;
    all.into_iter().filter(|lease| !lease.single).map(|lease| lease.id).collect()
}

fn pick<T: Clone>(all: &[T], index: u16) -> Option<T> {
    all.get(usize::from(index) % all.len().max(1)).cloned()
}

fn held(grant: &Arc<Grant>) -> Holding {
    Holding { resource: grant.resource.clone(), token: grant.token }
}

fn owner(who: u8) -> Owner {
    let (principal, client) =
        [("dev", "a"), ("dev", "b"), ("dev", "c"), ("ops", "a")][usize::from(who)];
    let principal = Principal::parse(principal).expect("legal principal");
    Owner { principal, client: ClientId::parse(client).expect("legal client") }
}

/// Mostly the owner without its label, so that the command goes through.
fn caller(seed: Seed, of: Option<&Owner>) -> Caller {
    let owner = of.cloned().filter(|_| seed.flags % 8 != 3).unwrap_or_else(|| owner(seed.who));
    Caller { principal: owner.principal, client: (seed.flags % 2 == 1).then_some(owner.client) }
}

fn resource(what: u8) -> ResourceName {
    ResourceName::parse(["x", "x", "y", "y", "d/x", "d/y", "z", "x/1"][usize::from(what)])
        .expect("legal name")
}

fn request(seed: Seed) -> RequestId {
    RequestId::parse(&format!("r{}", seed.pick % 7)).expect("legal request id")
}

fn ttl(seed: Seed) -> u64 {
    [1_000, 1_000, 1_000, 2_000, 100][usize::from(seed.flags / 256) % 5]
}

fn metadata(seed: Seed) -> Option<Metadata> {
    let (key, value) = if seed.pick % 16 == 6 {
        ("key", "value")
    } else {
        (leasehold_core::row::ELECTION, "true")
    };
    let pair = (Arc::from(key), Arc::from(value));
    (seed.pick % 8 == 6).then(|| [pair].into_iter().collect())
}

fn grant_ref(seed: Seed, grant: Option<&Grant>, table: &LockTable) -> GrantRef {
    let resource = grant
        .filter(|_| seed.flags % 16 != 5)
        .map_or(resource(seed.what), |grant| grant.resource.clone());
    GrantRef {
        resource,
        token: token(grant, table),
        caller: caller(seed, grant.map(|grant| &*grant.owner)),
    }
}

/// Falls back to the next token, which this entry may issue.
fn token(grant: Option<&Grant>, table: &LockTable) -> Token {
    grant.map_or(Token(table.last_token().0 + 1), |grant| grant.token)
}

fn force(seed: Seed, grant: Option<&Grant>, table: &LockTable) -> Command {
    order(Action::ForceRelease {
        resource: grant.map_or(resource(seed.what), |grant| grant.resource.clone()),
        token: token(grant, table),
        when: if seed.flags.is_multiple_of(2) { ForceWhen::Drain } else { ForceWhen::Now },
    })
}

/// A cluster change only leaves an audit record.
fn change_cluster(seed: Seed) -> Command {
    let node = u64::from(seed.pick % 5);
    let change = match seed.flags / 2 % 4 {
        0 => ClusterChange::Add { node },
        1 => ClusterChange::Promote { node },
        2 => ClusterChange::Remove { node },
        _ => ClusterChange::Transfer { node: (node > 0).then_some(node) },
    };
    let stage = if seed.flags.is_multiple_of(2) { Stage::Begun } else { Stage::Refused };
    order(Action::ChangeCluster { change, stage })
}

/// With the right version, a wrong one, or none.
fn set_domain(seed: Seed, table: &LockTable) -> Command {
    let domain = ["default", "d"][usize::from(seed.flags % 2)];
    let version = table.domain(domain).map(|own| own.version);
    let expected = match (seed.flags / 2 % 4, version) {
        (0, _) => Expected::Absent,
        (1, Some(version)) => Expected::Version(version),
        (2, _) => Expected::Version(Revision(3)),
        _ => Expected::Any,
    };
    order(Action::SetDomain {
        domain: Arc::from(domain),
        limits: (!seed.pick.is_multiple_of(3)).then(|| DomainLimits {
            queue_max: (seed.pick % 3 == 1).then_some(2),
            share: Share {
                weight: (seed.pick % 5 == 1).then_some(3),
                strict: seed.pick % 7 == 1,
                long_waits: false,
            },
            hold_target_ms: None,
        }),
        expected,
    })
}

/// Sets one key and removes one, mostly on the present version.
fn write_catalog(seed: Seed, table: &LockTable) -> Command {
    let version = table.catalog().version() + u64::from(seed.flags % 5 == 4);
    let audit = if seed.flags.is_multiple_of(2) { "" } else { "audit=k" };
    let rebinds = ["", "rebinds=", "rebinds=x", "rebinds=d/,y"][usize::from(seed.flags / 2 % 4)];
    let text = format!(
        "write {version} k{} k{}:{} {audit} {rebinds}",
        seed.pick % 3,
        seed.what % 3,
        seed.pick
    );
    parse(&text, 0, table.limits())
}

/// Mostly the present attachment, sometimes an older or newer one.
fn place(seed: Seed, ticket: Option<&Ticket>) -> (TicketId, u32) {
    let wrong = u32::from(seed.flags % 12 == 4);
    ticket.map_or((TicketId(1), 1), |ticket| (ticket.id, ticket.attachment + wrong))
}

fn new_limits(seed: Seed, now: &Limits) -> Limits {
    let name = [
        "queue_max",
        "ended_max",
        "client_ended_max",
        "overtaken_max",
        "piece_max",
        "metadata_bytes_max",
    ];
    let value = (seed.pick % 10).to_string();
    changed(now, &[(name[usize::from(seed.flags) % name.len()], &value)])
}

fn address(seed: Seed) -> Option<std::net::IpAddr> {
    (seed.flags % 3 == 1).then(|| [10, 0, 0, seed.what].into())
}
