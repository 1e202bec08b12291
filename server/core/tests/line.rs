//! Parses a line of a scenario into a command.
//!
//! ```text
//! acquire R by=A [as=P] (lease=ID ttl=N | on=ID) [shared] [wait] [req=ID] [prio=N] [claim=N]
//!         [keep] [permits=N] [cap=N] [holding=R#T,R#T] [meta=k:v,k:v] [from=IP] [APPROVAL]
//!         [job [due=N] [least=N] [period=P] [until] [alert=N]]
//! finish R T [by=A] [succeeded|failed] [exit=N] [least=N]  sweep QUIET_MAX       forget R
//! approve TICKET [ttl=N] [cap=N] [APPROVAL]                APPROVAL: [saw=VERSION] [now|after=T|place]
//! release R T [by=A]           renew R T ttl=N [saw=N]     force R T drain|now   revoke L
//! open ID by=A ttl=N [meta=..] end ID [by=A]               continue ID
//! cancel REQ by=A              detach TICKET N             leave TICKET N HOW
//! expire ID ID ..              drained T                   passon T N
//! trim ended=N history=N       limits k=N ..               domain D queue_max=N|none [share=N] [strict] [if=N|absent]
//! confirm ID T,T               level N                     unhold
//! hold FLOOR TTL               lift
//! floor N                      renewed ID:MS ID:MS ..
//! write VERSION KEY:VALUE KEY .. [audit=TARGET] [rebinds=PREFIX,..]   a key alone is removed
//! ```
//!
//! The principal defaults to `dev`. A leader's decision carries the current term unless `term=N`
//! overrides it.

use leasehold_core::catalog::Value;
use leasehold_core::command::{
    Acquire, Action, Administer, Approve, Basis, Caller, CatalogAudit, ClusterChange, Command,
    Expected, ForceWhen, GrantRef, Holding, LeftHow, Metadata, Mode, OpenLease, Report, RunRequest,
    Stage, Withdraw, WorkOutcome, WriteCatalog,
};
use leasehold_core::limits::{DomainLimits, Limits, Share};
use leasehold_core::name::{ClientId, Owner, Period, Principal, RequestId, ResourceName};
use leasehold_core::{Approval, ClusterId, Covers, LeaseId, Restore, Revision, TicketId, Token};
use std::sync::Arc;

/// A parsed line: positional words and `key=value` pairs.
struct Words<'a> {
    plain: Vec<&'a str>,
    pairs: Vec<(&'a str, &'a str)>,
}

impl<'a> Words<'a> {
    fn of(line: &'a str) -> Self {
        let (pairs, plain): (Vec<&str>, Vec<&str>) =
            line.split_whitespace().partition(|word| word.contains('='));
        Self { plain, pairs: pairs.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    fn at(&self, index: usize) -> &'a str {
        self.plain
            .get(index)
            .unwrap_or_else(|| panic!("word {index} is missing in {:?}", self.plain))
    }

    fn has(&self, word: &str) -> bool {
        self.plain.contains(&word)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.pairs.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.get(key).map(number)
    }

    fn owner(&self) -> Owner {
        let client = self.get("by").expect("by= names the client");
        Owner {
            principal: Principal::parse(self.get("as").unwrap_or("dev")).expect("legal principal"),
            client: ClientId::parse(client).expect("legal client"),
        }
    }

    fn caller(&self) -> Caller {
        Caller {
            principal: Principal::parse(self.get("as").unwrap_or("dev")).expect("legal principal"),
            client: self.get("by").map(|client| ClientId::parse(client).expect("legal client")),
        }
    }

    fn grant(&self) -> GrantRef {
        GrantRef {
            resource: resource(self.at(1)),
            token: Token(number(self.at(2))),
            caller: self.caller(),
        }
    }

    fn metadata(&self) -> Option<Metadata> {
        let pairs = self.get("meta")?.split(',').filter_map(|pair| pair.split_once(':'));
        Some(pairs.map(|(key, value)| (Arc::from(key), Arc::from(value))).collect())
    }
}

/// Reads `ID floor=N hold=N`.
pub(crate) fn restore(rest: &str, now_ms: u64) -> Restore {
    let words = Words::of(rest);
    Restore {
        cluster: cluster(words.at(0)),
        token_floor: words.number("floor").expect("floor="),
        now_ms,
        pause_ms: words.number("hold").expect("hold="),
    }
}

/// Reads one command. `limits` are those in force, of which `limits k=v` changes some.
pub(crate) fn parse(line: &str, term: u64, limits: &Limits) -> Command {
    let words = Words::of(line);
    let term = words.number("term").unwrap_or(term);
    match words.at(0) {
        "acquire" => Command::Acquire(Box::new(acquire(&words))),
        "approve" => {
            let request = acquire(&Words::of(&format!("{line} by=a lease=0")));
            Command::Approve(Box::new(Approve::new(ticket(words.at(1)), term, &request)))
        }
        "release" => Command::Release(words.grant()),
        "finish" => Command::Finish(words.grant(), report(&words)),
        "sweep" => Command::SweepJobs { quiet_max: number(words.at(1)) },
        "forget" => order(Action::ForgetJob { resource: resource(words.at(1)) }),
        "renew" => Command::Renew {
            grant: words.grant(),
            ttl_ms: words.number("ttl").expect("ttl="),
            approved_in: words.number("saw"),
        },
        "open" => Command::OpenLease(OpenLease {
            lease: lease(words.at(1)),
            owner: words.owner(),
            ttl_ms: words.number("ttl").expect("ttl="),
            metadata: words.metadata(),
            address: words.number("from"),
        }),
        "end" => Command::EndLease { lease: lease(words.at(1)), caller: words.caller() },
        "cancel" => Command::CancelWait { owner: words.owner(), request_id: request(words.at(1)) },
        "withdraw" => {
            let order = Withdraw::new(words.owner(), request(words.at(2)), resource(words.at(1)));
            Command::Withdraw(Box::new(order))
        }
        "force" => order(Action::ForceRelease {
            resource: resource(words.at(1)),
            token: Token(number(words.at(2))),
            when: if words.has("now") { ForceWhen::Now } else { ForceWhen::Drain },
        }),
        "revoke" => order(Action::RevokeLease { lease: lease(words.at(1)) }),
        "expire" => {
            Command::Expire { leases: words.plain[1..].iter().map(|id| lease(id)).collect(), term }
        }
        "drained" => Command::EndDrained { token: Token(number(words.at(1))), term },
        "passon" => Command::PassOn {
            token: Token(number(words.at(1))),
            attachment: number(words.at(2)),
            term,
        },
        "detach" => {
            Command::Detach { ticket: ticket(words.at(1)), attachment: number(words.at(2)), term }
        }
        "leave" => Command::Leave {
            ticket: ticket(words.at(1)),
            attachment: number(words.at(2)),
            how: left(words.at(3)),
            term,
        },
        "continue" => Command::Continue { lease: lease(words.at(1)) },
        "trim" => Command::Trim {
            ended_before_ms: words.number("ended").unwrap_or(0),
            history_before_ms: words.number("history").unwrap_or(0),
        },
        "found" => Command::Bootstrap {
            cluster: cluster(words.at(1)),
            limits: Box::new(changed(limits, &words.pairs)),
        },
        "limits" => Command::SetLimits(Box::new(changed(limits, &words.pairs))),
        "domain" => order(Action::SetDomain {
            domain: Arc::from(words.at(1)),
            limits: domain_limits(&words),
            expected: expected(&words),
        }),
        "cluster" => order(Action::ChangeCluster {
            change: cluster_change(words.at(1), words.at(2)),
            stage: if words.has("refused") { Stage::Refused } else { Stage::Begun },
        }),
        "hold" => {
            order(Action::PauseGrants { floor: number(words.at(1)), ttl_ms: number(words.at(2)) })
        }
        "lift" => order(Action::ResumeGrants),
        "unhold" => Command::EndGrantPause { term },
        "confirm" => Command::ConfirmEnded {
            lease: lease(words.at(1)),
            tokens: words.at(2).split(',').map(|token| Token(number(token))).collect(),
        },
        "floor" => Command::RaiseTokenFloor { floor: number(words.at(1)) },
        "renewed" => {
            let pairs = words.plain.iter().filter_map(|word| word.split_once(':'));
            Command::NoteRenewals(pairs.map(|(id, at)| (lease(id), number(at))).collect())
        }
        "write" => Command::WriteCatalog(Box::new(write(&words))),
        "level" => Command::RaiseCommandVersion { to: number(words.at(1)) },
        other => panic!("no such command: {other:?} in {line:?}"),
    }
}

fn acquire(words: &Words<'_>) -> Acquire {
    let basis = match words.get("on") {
        Some(id) => Basis::Explicit { lease: lease(id) },
        None => Basis::Single {
            lease: lease(words.get("lease").expect("lease= or on=")),
            ttl_ms: words.number("ttl").unwrap_or(10_000),
        },
    };
    let holding = words.get("holding").into_iter().flat_map(|all| all.split(','));
    Acquire {
        resource: resource(words.at(1)),
        owner: words.owner(),
        basis,
        mode: if words.has("shared") { Mode::Shared } else { Mode::Exclusive },
        wait: words.has("wait"),
        request_id: words.get("req").map(request),
        claim_ms: words.number("claim"),
        keep_place: words.has("keep"),
        holding: holding.filter_map(|one| one.split_once('#')).map(held).collect(),
        metadata: words.metadata(),
        address: words.number("from"),
        priority: words.number("prio").unwrap_or(0),
        permits: words.number("permits"),
        ttl_cap_ms: words.number("cap"),
        policies: None,
        approval: Approval::new(words.number("saw").unwrap_or(0), covers(words)),
        job: words.has("job").then(|| Box::new(run_request(words))),
    }
}

fn run_request(words: &Words<'_>) -> RunRequest {
    RunRequest {
        due_at_ms: words.number("due"),
        at_least_ms: words.number("least").unwrap_or(0),
        period: words.get("period").map(|text| Period::parse(text).expect("legal period")),
        until_success: words.has("until"),
        alert_after_ms: words.number("alert"),
    }
}

fn report(words: &Words<'_>) -> Report {
    let has_succeeded = words.has("succeeded");
    let outcome = WorkOutcome { has_succeeded, exit_code: words.number("exit") };
    Report {
        outcome: (has_succeeded || words.has("failed")).then_some(outcome),
        at_least_ms: words.number("least"),
    }
}

fn covers(words: &Words<'_>) -> Covers {
    match words.number("after") {
        Some(token) => Covers::GrantAfter(Token(token)),
        None if words.has("now") => Covers::GrantNow,
        None if words.has("place") => Covers::PlaceOnly,
        None => Covers::AnyGrant,
    }
}

fn write(words: &Words<'_>) -> WriteCatalog {
    let writes = words.plain[2..].iter().map(|word| match word.split_once(':') {
        Some((key, value)) => (Arc::from(key), Some(Value::new(value.as_bytes().into()))),
        None => (Arc::from(*word), None),
    });
    let audit = words.get("audit").map(|target| CatalogAudit {
        by: Principal::parse("ops").expect("legal principal"),
        source: Arc::from("10.0.0.7:4711"),
        reason: Arc::from("stuck"),
        action: Arc::from("put"),
        target: Arc::from(target),
        settings: None,
    });
    let rebinds =
        words.get("rebinds").map(|all| all.split_terminator(',').map(Arc::from).collect());
    WriteCatalog { expected: number(words.at(1)), writes: writes.collect(), audit, rebinds }
}

fn held((name, token): (&str, &str)) -> Holding {
    Holding { resource: resource(name), token: Token(number(token)) }
}

/// Wraps an action of the test operator.
pub(crate) fn order(action: Action) -> Command {
    Command::Administer(Box::new(Administer {
        by: Principal::parse("ops").expect("legal principal"),
        source: Arc::from("10.0.0.7:4711"),
        reason: Arc::from("stuck"),
        action,
        settings: None,
    }))
}

fn expected(words: &Words<'_>) -> Expected {
    match words.get("if") {
        None => Expected::Any,
        Some("absent") => Expected::Absent,
        Some(version) => Expected::Version(Revision(number(version))),
    }
}

fn domain_limits(words: &Words<'_>) -> Option<DomainLimits> {
    if words.has("none") {
        return None;
    }
    let share =
        Share { weight: words.number("share"), strict: words.has("strict"), long_waits: false };
    Some(DomainLimits { queue_max: words.number("queue_max"), share, hold_target_ms: None })
}

/// The limits with some of them changed.
pub(crate) fn changed(limits: &Limits, pairs: &[(&str, &str)]) -> Limits {
    let mut new = limits.clone();
    for (name, value) in pairs {
        match *name {
            "ttl_min" => new.ttl_min_ms = number(value),
            "ttl_max" => new.ttl_max_ms = number(value),
            "queue_max" => new.queue_max = number(value),
            "client_tickets_max" => new.client_tickets_max = number(value),
            "tickets_max" => new.tickets_max = number(value),
            "grants_max" => new.grants_max = number(value),
            "leases_max" => new.leases_max = number(value),
            "lease_items_max" => new.lease_items_max = number(value),
            "metadata_bytes_max" => new.metadata_bytes_max = number(value),
            "client_ended_max" => new.client_ended_max = number(value),
            "ended_max" => new.ended_max = number(value),
            "piece_max" => new.piece_max = number(value),
            "walk_max" => new.walk_max = number(value),
            "overtaken_max" => new.overtaken_max = number(value),
            other => panic!("no such limit: {other:?}"),
        }
    }
    new
}

fn left(word: &str) -> LeftHow {
    match word {
        "timed_out" => LeftHow::TimedOut,
        "disconnected" => LeftHow::Disconnected,
        "cancelled" => LeftHow::Cancelled,
        "denied" => LeftHow::Denied,
        other => panic!("nobody leaves like {other:?}"),
    }
}

/// Reads a number; digits may be grouped by underscores.
pub(crate) fn number<T: std::str::FromStr>(text: &str) -> T {
    text.replace('_', "").parse().unwrap_or_else(|_| panic!("not a number: {text:?}"))
}

fn cluster(text: &str) -> ClusterId {
    let id = u128::from_str_radix(text, 16);
    ClusterId(id.unwrap_or_else(|_| panic!("not a cluster id: {text:?}")))
}

fn lease(text: &str) -> LeaseId {
    LeaseId(u128::from_str_radix(text, 16).unwrap_or_else(|_| panic!("not a lease id: {text:?}")))
}

fn ticket(text: &str) -> TicketId {
    TicketId(number(text))
}

fn request(text: &str) -> RequestId {
    RequestId::parse(text).expect("legal request id")
}

pub(crate) fn resource(text: &str) -> ResourceName {
    ResourceName::parse(text).expect("legal name")
}

fn cluster_change(what: &str, node: &str) -> ClusterChange {
    match what {
        "add" => ClusterChange::Add { node: number(node) },
        "promote" => ClusterChange::Promote { node: number(node) },
        "remove" => ClusterChange::Remove { node: number(node) },
        "transfer" => ClusterChange::Transfer { node: (node != "any").then(|| number(node)) },
        other => panic!("no change of a cluster: {other}"),
    }
}
