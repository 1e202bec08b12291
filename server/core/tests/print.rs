//! A command as a line that `line` reads back, so that a random failure can be pasted.

use leasehold_core::command::{
    Acquire, Action, Basis, Caller, ClusterChange, Command, Expected, ForceWhen, GrantRef, LeftHow,
    Metadata, Mode, RunRequest, Stage, WorkOutcome,
};
use leasehold_core::limits::Limits;
use leasehold_core::name::Owner;
use leasehold_core::{Approval, Covers};
use std::fmt::Write as _;

/// The line of a command, in an entry of this term.
pub(crate) fn line(command: &Command, term: u64) -> String {
    let mut text = body(command);
    let decided = match command {
        Command::Expire { term, .. }
        | Command::EndDrained { term, .. }
        | Command::PassOn { term, .. }
        | Command::Detach { term, .. }
        | Command::Leave { term, .. }
        | Command::EndGrantPause { term } => Some(*term),
        Command::Approve(order) => Some(order.term),
        _ => None,
    };
    if let Some(decided) = decided.filter(|decided| *decided != term) {
        push(&mut text, format_args!(" term={decided}"));
    }
    text
}

fn body(command: &Command) -> String {
    match command {
        Command::Acquire(asked) => acquire(asked),
        Command::Release(grant) => format!("release {}", grant_ref(grant)),
        Command::Finish(grant, report) => {
            let said = outcome(report.outcome) + &optional("least", report.at_least_ms);
            format!("finish {}{said}", grant_ref(grant))
        }
        Command::SweepJobs { quiet_max } => format!("sweep {quiet_max}"),
        Command::Renew { grant, ttl_ms, approved_in } => {
            format!("renew {} ttl={ttl_ms}{}", grant_ref(grant), optional("saw", *approved_in))
        }
        Command::Approve(order) => {
            let terms = optional("ttl", order.ttl_ms) + &optional("cap", order.ttl_cap_ms);
            format!("approve {}{terms}{}", order.ticket, approval(order.approval))
        }
        Command::OpenLease(open) => {
            let meta = metadata(open.metadata.as_ref()) + &address(open.address);
            format!("open {:x} {} ttl={}{meta}", open.lease.0, owner(&open.owner), open.ttl_ms)
        }
        Command::EndLease { lease, caller } => format!("end {:x}{}", lease.0, caller_of(caller)),
        Command::CancelWait { owner: who, request_id } => {
            format!("cancel {request_id} {}", owner(who))
        }
        Command::Withdraw(order) => {
            format!("withdraw {} {} {}", order.resource, order.request_id, owner(&order.owner))
        }
        Command::Administer(order) => action(&order.action),
        Command::Expire { leases, .. } => {
            leases.iter().fold("expire".to_owned(), |text, id| format!("{text} {:x}", id.0))
        }
        Command::EndDrained { token, .. } => format!("drained {token}"),
        Command::PassOn { token, attachment, .. } => format!("passon {token} {attachment}"),
        Command::Detach { ticket, attachment, .. } => format!("detach {ticket} {attachment}"),
        Command::Leave { ticket, attachment, how, .. } => {
            format!("leave {ticket} {attachment} {}", left(*how))
        }
        Command::Continue { lease } => format!("continue {:x}", lease.0),
        Command::Trim { ended_before_ms, history_before_ms } => {
            format!("trim ended={ended_before_ms} history={history_before_ms}")
        }
        Command::Bootstrap { cluster, limits } => {
            format!("found {cluster} {}", all_limits(limits))
        }
        Command::SetLimits(limits) => format!("limits {}", all_limits(limits)),
        Command::EndGrantPause { .. } => "unhold".to_owned(),
        Command::ConfirmEnded { lease, tokens } => {
            let tokens: Vec<String> = tokens.iter().map(ToString::to_string).collect();
            format!("confirm {:x} {}", lease.0, tokens.join(","))
        }
        Command::WriteCatalog(write) => {
            let mut text = format!("write {}", write.expected);
            for (key, value) in &write.writes {
                push(&mut text, format_args!(" {key}"));
                if let Some(value) = value {
                    push(&mut text, format_args!(":{}", value.bytes().escape_ascii()));
                }
            }
            if let Some(prefixes) = &write.rebinds {
                push(&mut text, format_args!(" rebinds={}", prefixes.join(",")));
            }
            if let Some(audit) = &write.audit {
                push(&mut text, format_args!(" audit={}", audit.target));
            }
            text
        }
        Command::RaiseCommandVersion { to } => format!("level {to}"),
        Command::RaiseTokenFloor { floor } => format!("floor {floor}"),
        Command::NoteRenewals(all) => all
            .iter()
            .fold("renewed".to_owned(), |text, (id, at)| format!("{text} {:x}:{at}", id.0)),
    }
}

fn acquire(asked: &Acquire) -> String {
    let mut text = format!("acquire {} {}", asked.resource, owner(&asked.owner));
    match asked.basis {
        Basis::Single { lease, ttl_ms } => {
            push(&mut text, format_args!(" lease={:x} ttl={ttl_ms}", lease.0))
        }
        Basis::Explicit { lease } => push(&mut text, format_args!(" on={:x}", lease.0)),
    }
    let flags = [
        (asked.mode == Mode::Shared, " shared"),
        (asked.wait, " wait"),
        (asked.keep_place, " keep"),
    ];
    text.extend(flags.iter().filter(|(on, _)| *on).map(|(_, word)| *word));
    if let Some(id) = &asked.request_id {
        push(&mut text, format_args!(" req={id}"));
    }
    if asked.priority != 0 {
        push(&mut text, format_args!(" prio={}", asked.priority));
    }
    if let Some(claim_ms) = asked.claim_ms {
        push(&mut text, format_args!(" claim={claim_ms}"));
    }
    if let Some(cap_ms) = asked.ttl_cap_ms {
        push(&mut text, format_args!(" cap={cap_ms}"));
    }
    if let Some(permits) = asked.permits {
        push(&mut text, format_args!(" permits={permits}"));
    }
    if !asked.holding.is_empty() {
        let held: Vec<String> =
            asked.holding.iter().map(|one| format!("{}#{}", one.resource, one.token)).collect();
        push(&mut text, format_args!(" holding={}", held.join(",")));
    }
    text.extend(asked.job.as_deref().map(run_request));
    text + &metadata(asked.metadata.as_ref()) + &address(asked.address) + &approval(asked.approval)
}

fn run_request(asked: &RunRequest) -> String {
    let mut text = format!(" job{} least={}", optional("due", asked.due_at_ms), asked.at_least_ms);
    text.extend(asked.period.as_ref().map(|period| format!(" period={period}")));
    text.extend(asked.until_success.then_some(" until"));
    text + &optional("alert", asked.alert_after_ms)
}

pub(crate) fn outcome(outcome: Option<WorkOutcome>) -> String {
    let Some(WorkOutcome { has_succeeded, exit_code }) = outcome else { return String::new() };
    let word = if has_succeeded { "succeeded" } else { "failed" };
    format!(" {word}{}", optional("exit", exit_code.map(u64::from)))
}

pub(crate) fn approval(approval: Approval) -> String {
    let saw = optional("saw", Some(approval.catalog_version).filter(|version| *version > 0));
    match approval.covers {
        Covers::GrantNow => saw + " now",
        Covers::GrantAfter(token) => format!("{saw} after={token}"),
        Covers::PlaceOnly => saw + " place",
        _ => saw,
    }
}

pub(crate) fn optional(key: &str, number: Option<u64>) -> String {
    number.map(|number| format!(" {key}={number}")).unwrap_or_default()
}

/// An operator's action in the scenario language.
pub(crate) fn action(action: &Action) -> String {
    match action {
        Action::ForceRelease { resource, token, when } => {
            let when = if *when == ForceWhen::Now { "now" } else { "drain" };
            format!("force {resource} {token} {when}")
        }
        Action::ChangeCatalog { action, target } => format!("catalog {action} {target}"),
        Action::PauseGrants { floor, ttl_ms } => format!("hold {floor} {ttl_ms}"),
        Action::ResumeGrants => "lift".to_owned(),
        Action::RefuseCatalog { .. } => "refuse".to_owned(),
        Action::ForgetJob { resource } => format!("forget {resource}"),
        Action::RevokeLease { lease } => format!("revoke {:x}", lease.0),
        Action::SetDomain { domain, limits, expected } => {
            let limits = limits.map_or(" none".to_owned(), |limits| {
                let queue_max = limits.queue_max.map(|max| format!(" queue_max={max}"));
                let share = limits.share.weight.map(|weight| format!(" share={weight}"));
                let strict = limits.share.strict.then(|| " strict".to_owned());
                [queue_max, share, strict].into_iter().flatten().collect()
            });
            let expected = match expected {
                Expected::Any => String::new(),
                Expected::Absent => " if=absent".to_owned(),
                Expected::Version(version) => format!(" if={version}"),
            };
            format!("domain {domain}{limits}{expected}")
        }
        Action::ChangeCluster { change, stage } => {
            let change = match change {
                ClusterChange::Add { node } => format!("add {node}"),
                ClusterChange::Promote { node } => format!("promote {node}"),
                ClusterChange::Remove { node } => format!("remove {node}"),
                ClusterChange::Transfer { node } => node
                    .map_or_else(|| "transfer any".to_owned(), |node| format!("transfer {node}")),
            };
            let refused = if *stage == Stage::Refused { " refused" } else { "" };
            format!("cluster {change}{refused}")
        }
    }
}

fn push(text: &mut String, more: std::fmt::Arguments<'_>) {
    text.write_fmt(more).expect("writing to a string does not fail");
}

fn owner(owner: &Owner) -> String {
    match owner.principal.as_str() {
        "dev" => format!("by={}", owner.client),
        other => format!("by={} as={other}", owner.client),
    }
}

fn caller_of(caller: &Caller) -> String {
    let by = caller.client.as_ref().map_or(String::new(), |client| format!(" by={client}"));
    match caller.principal.as_str() {
        "dev" => by,
        other => format!("{by} as={other}"),
    }
}

fn grant_ref(grant: &GrantRef) -> String {
    format!("{} {}{}", grant.resource, grant.token, caller_of(&grant.caller))
}

fn metadata(metadata: Option<&Metadata>) -> String {
    let Some(pairs) = metadata else { return String::new() };
    let pairs: Vec<String> = pairs.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    format!(" meta={}", pairs.join(","))
}

fn address(address: Option<std::net::IpAddr>) -> String {
    address.map(|address| format!(" from={address}")).unwrap_or_default()
}

fn left(how: LeftHow) -> &'static str {
    match how {
        LeftHow::TimedOut => "timed_out",
        LeftHow::Cancelled => "cancelled",
        LeftHow::Denied => "denied",
        _ => "disconnected",
    }
}

/// Every limit that a scenario can set.
pub(crate) fn all_limits(limits: &Limits) -> String {
    let pairs = [
        ("ttl_min", limits.ttl_min_ms),
        ("ttl_max", limits.ttl_max_ms),
        ("queue_max", u64::from(limits.queue_max)),
        ("client_tickets_max", u64::from(limits.client_tickets_max)),
        ("tickets_max", limits.tickets_max),
        ("grants_max", limits.grants_max),
        ("leases_max", limits.leases_max),
        ("lease_items_max", u64::from(limits.lease_items_max)),
        ("metadata_bytes_max", limits.metadata_bytes_max),
        ("client_ended_max", u64::from(limits.client_ended_max)),
        ("ended_max", limits.ended_max),
        ("piece_max", u64::from(limits.piece_max)),
        ("walk_max", u64::from(limits.walk_max)),
        ("overtaken_max", u64::from(limits.overtaken_max)),
    ];
    pairs.map(|(name, value)| format!("{name}={value}")).join(" ")
}
