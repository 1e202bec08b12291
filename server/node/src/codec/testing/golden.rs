//! Pins the stored bytes. A diff in `golden/` is a format change: either a mistake, or a new
//! version that must still read the old one.

use super::samples;
use crate::codec::*;
use leasehold_core::Command;
use std::fmt::Write as _;
use std::path::PathBuf;

const REWRITE: &str = "LEASEHOLD_REWRITE_GOLDEN";

/// Releases store and send these bytes, so they are never rewritten.
const RELEASED: [&str; 14] = [
    "backup.hex",
    "changes.hex",
    "eighth.hex",
    "entry.hex",
    "fifth.hex",
    "fourth.hex",
    "peer.hex",
    "raft.hex",
    "record.hex",
    "row.hex",
    "second.hex",
    "seventh.hex",
    "status.hex",
    "third.hex",
];

/// Compares named encodings with the golden file, one line each.
fn check(file: &str, encodings: &[(String, Vec<u8>)]) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden").join(file);
    let mut text = String::new();
    for (name, bytes) in encodings {
        write!(text, "{name} ").expect("a string grows");
        bytes.iter().for_each(|byte| write!(text, "{byte:02x}").expect("a string grows"));
        text.push('\n');
    }
    let is_released = RELEASED.contains(&file);
    if !is_released && std::env::var_os(REWRITE).is_some_and(|it| it == "1") {
        std::fs::write(&path, &text).expect("the golden file is writable");
    }
    let golden = std::fs::read_to_string(&path).expect("the golden file is there");
    let advice = if is_released {
        "they are released, so a new format needs a new file".to_owned()
    } else {
        format!("if that is meant, run the test once with {REWRITE}=1")
    };
    assert!(golden == text, "the bytes of {file} changed; {advice}");
}

fn each<T>(
    values: &[T],
    name: impl Fn(&T) -> String,
    encode: impl Fn(&T) -> Vec<u8>,
) -> Vec<(String, Vec<u8>)> {
    values.iter().map(|value| (name(value), encode(value))).collect()
}

fn first_word(debug: &str) -> String {
    debug.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_owned()
}

fn encode_with(encode: impl Fn(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

/// The file of a release never changes, so it has the names that commands had then.
fn released_name(name: String) -> String {
    match name.as_str() {
        "Bootstrap" => "Found".to_owned(),
        "RaiseCommandVersion" => "RaiseLevel".to_owned(),
        "EndGrantPause" => "EndHold".to_owned(),
        _ => name,
    }
}

#[test]
fn log_entries_keep_their_bytes() {
    let singles = samples::commands().into_iter().map(|command| crate::types::Entry {
        log_id: samples::log_id(9, 301),
        payload: crate::types::Payload::Normal(samples::batch(vec![command])),
    });
    let entries: Vec<_> = samples::entries().into_iter().chain(singles).collect();
    let name = |entry: &crate::types::Entry| match &entry.payload {
        crate::types::Payload::Normal(batch) if batch.commands.len() == 1 => {
            released_name(first_word(&format!("{:?}", batch.commands[0])))
        }
        payload => payload.type_str().to_owned(),
    };
    check("entry.hex", &each(&entries, name, |e| encode_with(|out| encode_entry(e, out))));
    for entry in entries {
        let bytes = encode_with(|out| encode_entry(&entry, out));
        assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
        assert_eq!(peek_entry(&bytes).expect("it was just written").log_id, entry.log_id);
    }
}

#[test]
fn snapshot_rows_keep_their_bytes() {
    let rows = samples::rows();
    let name = |row: &_| first_word(&format!("{row:?}"));
    check("row.hex", &each(&rows, name, |row| encode_with(|out| encode_row(row, out))));
    for row in rows {
        let bytes = encode_with(|out| encode_row(&row, out));
        assert_eq!(decode_row(&bytes).expect("it was just written"), row);
    }
}

#[test]
fn history_records_keep_their_bytes() {
    let record = samples::record(41, "payments/invoice/42", "worker-1", 1_767_225_630_000);
    let bytes = encode_with(|out| encode_record(&record, out));
    assert_eq!(decode_record(&bytes).expect("it was just written"), record);
    check("record.hex", &[("Record".into(), bytes)]);
}

#[test]
fn what_the_second_version_adds_keeps_its_bytes() {
    use leasehold_core::command::{Action, Stage};
    use leasehold_core::row::Row;
    use std::sync::Arc;
    let (v4, v6) = ("10.0.0.7".parse().ok(), "fd00::7".parse().ok());
    let mut commands = samples::commands();
    commands.retain_mut(|command| {
        match command {
            Command::Acquire(asked) => asked.address = v4,
            Command::OpenLease(asked) => asked.address = v6,
            Command::Administer(order) => {
                if let Action::ChangeCluster { stage, .. } = &mut order.action {
                    *stage = Stage::Done;
                }
            }
            _ => {}
        }
        command.version() == Command::SECOND
    });
    commands.push(Command::RaiseTokenFloor { floor: 1 << 40 });
    commands.push(Command::NoteRenewals(vec![(leasehold_core::LeaseId(7), 1_767_225_620_000)]));
    let payload = crate::types::Payload::Normal(samples::batch(commands));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let bytes = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
    let mut encodings = vec![("Entry".to_owned(), bytes)];

    for mut row in samples::rows() {
        match &mut row {
            Row::Lease(lease) => lease.address = v6,
            Row::Grant(grant) => Arc::make_mut(grant).address = v4,
            Row::Ticket(ticket) => Arc::make_mut(ticket).address = v4,
            _ => continue,
        }
        let bytes = encode_with(|out| encode_row(&row, out));
        assert_eq!(decode_row(&bytes).expect("it was just written"), row);
        encodings.push((first_word(&format!("{row:?}")), bytes));
    }

    let mut record = samples::record(41, "payments/invoice/42", "worker-1", 1_767_225_630_000);
    Arc::make_mut(&mut record.grant).address = v4;
    record.renewed_at_ms = Some(1_767_225_620_000);
    record.lease_metadata = Some([("pod".into(), "w-1".into())].into());
    let bytes = encode_with(|out| encode_record(&record, out));
    assert_eq!(decode_record(&bytes).expect("it was just written"), record);
    encodings.push(("Record".to_owned(), bytes));
    check("second.hex", &encodings);
}

#[test]
fn what_the_fifth_version_adds_keeps_its_bytes() {
    use leasehold_core::outcome::Permit;
    use leasehold_core::row::Row;
    use std::sync::Arc;
    let mut encodings = Vec::new();
    for (suffix, address) in [("", None), ("From", Some([10, 0, 0, 7].into()))] {
        let acquire = leasehold_core::command::Acquire {
            permits: Some(300),
            address,
            ..samples::acquire("pool")
        };
        let command = Command::Acquire(Box::new(acquire));
        assert_eq!(command.version(), Command::FIFTH);
        let payload = crate::types::Payload::Normal(samples::batch(vec![command]));
        let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
        let bytes = encode_with(|out| encode_entry(&entry, out));
        assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
        encodings.push((format!("Entry{suffix}"), bytes));

        let mut record = samples::record(7, "pool", "w", 9_000);
        let grant = Arc::make_mut(&mut record.grant);
        grant.permit = Some(Permit::new(0, 300));
        grant.address = address;
        let bytes = encode_with(|out| encode_record(&record, out));
        assert_eq!(decode_record(&bytes).expect("it was just written"), record);
        encodings.push((format!("Record{suffix}"), bytes));

        let ticket = samples::rows().into_iter().find_map(|row| match row {
            Row::Ticket(ticket) => Some(Arc::unwrap_or_clone(ticket)),
            _ => None,
        });
        let ticket = leasehold_core::row::Ticket {
            permits: Some(300),
            address,
            ..ticket.expect("a sample")
        };
        let head = leasehold_core::row::Head { has_used_permits: true, ..Default::default() };
        let rows = [
            ("Head", Row::Head(head)),
            ("Grant", Row::Grant(record.grant)),
            ("Ticket", Row::Ticket(ticket.into())),
        ];
        for (name, row) in rows {
            let bytes = encode_with(|out| encode_row(&row, out));
            assert_eq!(decode_row(&bytes).expect("it was just written"), row);
            encodings.push((format!("{name}{suffix}"), bytes));
        }
    }
    check("fifth.hex", &encodings);
}

#[test]
fn what_the_seventh_version_adds_keeps_its_bytes() {
    use leasehold_core::command::{Acquire, Approve, Basis, Mode, Withdraw, WriteCatalog};
    use leasehold_core::row::{Head, Row};
    use leasehold_core::{Approval, Covers, Header, LeaseId, LockTable, TicketId, Token};

    let at_ms = 1_900_000_000_000;
    let calendar = leasehold_core::Calendar::default().at(at_ms, at_ms - 3_600_000);
    let row = Row::Head(Head { at_ms, calendar, ..Head::default() });
    let bytes = encode_with(|out| encode_row(&row, out));
    assert_eq!(decode_row(&bytes).expect("it was just written"), row);
    let mut encodings = vec![("Head".to_owned(), bytes)];

    let acquire = |lease, covers| Acquire {
        basis: Basis::Single { lease: LeaseId(lease), ttl_ms: 10_000 },
        mode: Mode::Shared,
        permits: Some(9),
        request_id: None,
        approval: Approval::new(1, covers),
        ..samples::acquire("pool")
    };
    let rebinds = Some(vec!["po".into()]);
    let commands = vec![
        Command::RaiseCommandVersion { to: Command::SEVENTH },
        Command::WriteCatalog(Box::new(WriteCatalog {
            expected: 0,
            writes: [].into(),
            audit: None,
            rebinds,
        })),
        Command::Acquire(acquire(1, Covers::GrantAfter(Token(300))).into()),
        Command::Acquire(acquire(2, Covers::PlaceOnly).into()),
        Command::Approve(Approve::new(TicketId(7), 9, &acquire(3, Covers::GrantNow)).into()),
        Command::Renew { grant: samples::grant_ref(), ttl_ms: 45_000, approved_in: Some(1) },
        Command::Withdraw(
            Withdraw::new(samples::owner("late"), samples::request(), samples::resource("b"))
                .into(),
        ),
    ];
    assert!(commands.iter().all(|command| command.version() == Command::SEVENTH));
    let mut table = LockTable::default();
    table.apply(Header { term: 9, at_ms }, &commands);
    let payload = crate::types::Payload::Normal(samples::batch(commands));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let bytes = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
    encodings.push(("Entry".to_owned(), bytes));
    for row in table.freeze().rows() {
        let name = match row {
            Row::Ticket(_) => "Ticket",
            Row::Outdating(_) => "Outdating",
            _ => continue,
        };
        let bytes = encode_with(|out| encode_row(&row, out));
        assert_eq!(decode_row(&bytes).expect("it was just written"), row);
        encodings.push((name.to_owned(), bytes));
    }
    check("seventh.hex", &encodings);
}

#[test]
fn what_the_ninth_version_adds_keeps_its_bytes() {
    use crate::change::Change;
    use leasehold_core::command::{
        Acquire, Action, GrantRef, Mode, Report, RunRequest, WorkOutcome,
    };
    use leasehold_core::row::Row;
    use leasehold_core::{EventKind, Header, LockTable, Period, Token};

    let job = Some(Box::new(RunRequest {
        due_at_ms: Some(1_900_000_000_012),
        at_least_ms: 60_000,
        period: Period::parse("2030-03-17").ok(),
        until_success: true,
        alert_after_ms: Some(93_600_000),
    }));
    let acquire = samples::acquire("payments/invoice/42");
    let acquire = Acquire { job, mode: Mode::Exclusive, wait: false, claim_ms: None, ..acquire };
    let outcome = Some(WorkOutcome { has_succeeded: false, exit_code: Some(3) });
    let grant = GrantRef { token: Token(1), ..samples::grant_ref() };
    let commands = vec![
        Command::RaiseCommandVersion { to: Command::NINTH },
        Command::Acquire(acquire.into()),
        Command::Finish(grant, Report { outcome, at_least_ms: Some(90_000) }),
        Command::SweepJobs { quiet_max: 10_000 },
        Command::Administer(
            samples::administer(Action::ForgetJob { resource: samples::resource("b") }).into(),
        ),
    ];
    assert!(commands.iter().all(|command| command.version() == Command::NINTH));
    let mut table = LockTable::default();
    let events = table.apply(Header { term: 9, at_ms: 1_900_000_000_100 }, &commands).events;

    let payload = crate::types::Payload::Normal(samples::batch(commands));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let of_entry = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&of_entry).expect("it was just written"), entry);

    let row = table.freeze().rows().find(|row| matches!(row, Row::Job(_))).expect("it has run");
    let of_row = encode_with(|out| encode_row(&row, out));
    assert_eq!(decode_row(&of_row).expect("it was just written"), row);

    let EventKind::Ended(record) = &events[1].kind else { panic!("{events:?}") };
    assert_eq!(record.outcome, outcome);
    let of_record = encode_with(|out| encode_record(record, out));
    assert_eq!(decode_record(&of_record).expect("it was just written"), **record);

    let changes = Vec::from_iter(events.iter().map(Change::of));
    let of_changes = encode_with(|out| encode_changes(&changes, out));
    assert_eq!(decode_changes(1, &of_changes).expect("it was just written"), changes);

    let digest = table.freeze().digest().to_be_bytes().to_vec();
    let names = ["Entry", "Job", "Record", "Changes", "Digest"].map(str::to_owned);
    let all = names.into_iter().zip([of_entry, of_row, of_record, of_changes, digest]);
    check("ninth.hex", &Vec::from_iter(all));
}

#[test]
fn the_settings_of_audit_records_keep_their_bytes_and_need_the_ninth_version() {
    use leasehold_core::command::{Action, Administer, CatalogAudit, Expected, WriteCatalog};
    use leasehold_core::limits::{DomainLimits, Share};
    use leasehold_core::outcome::{AuditRecord, AuditResult};

    let noted = |action| Administer { settings: Some("{}".into()), ..samples::administer(action) };
    let share = Share { weight: Some(4), strict: true, long_waits: false };
    let limits = Some(DomainLimits { queue_max: Some(9), share, hold_target_ms: Some(2_500) });
    let set = Action::SetDomain { domain: "payments".into(), limits, expected: Expected::Absent };
    let order = noted(Action::ResumeGrants);
    let Administer { by, source, reason, settings, .. } = order.clone();
    let (action, target) = ("put".into(), "hours".into());
    let audit = Some(CatalogAudit { by, source, reason, action, target, settings });
    let rebinds = Some(vec!["payments/".into()]);
    let mut commands = vec![
        Command::Administer(noted(set).into()),
        Command::Administer(order.clone().into()),
        Command::WriteCatalog(
            WriteCatalog { expected: 3, writes: [].into(), audit, rebinds }.into(),
        ),
    ];

    let payload = crate::types::Payload::Normal(samples::batch(commands.clone()));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let of_entry = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&of_entry).expect("it was just written"), entry);
    let record = AuditRecord { order, result: AuditResult::Done };
    let of_record = encode_with(|out| encode_audit(77, &record, out));
    assert_eq!(decode_audit(&of_record).expect("it was just written"), (77, record));
    for command in &mut commands {
        assert_eq!(command.version(), Command::NINTH);
        command.drop_audit_settings();
        assert!(command.version() <= Command::EIGHTH, "{command:?}");
    }
    check("ninth_audit.hex", &[("Entry".to_owned(), of_entry), ("Audit".to_owned(), of_record)]);
}

#[test]
fn a_status_report_keeps_its_bytes() {
    let bytes = encode_reply(&Reply::Status(Box::new(samples::report())));
    assert!(matches!(decode_reply(&bytes), Ok(Reply::Status(back)) if *back == samples::report()));
    check("status.hex", &[("Status".to_owned(), bytes)]);
}

#[test]
fn what_the_fourth_version_adds_keeps_its_bytes() {
    use crate::codec::{self, Unwelcome, Welcome};
    use leasehold_core::command::{Action, Expected};
    use leasehold_core::limits::{DomainLimits, DomainSettings, Share};
    let actions = [Action::PauseGrants { floor: 4_000, ttl_ms: 30_000 }, Action::ResumeGrants];
    let commands = actions.map(|it| Command::Administer(Box::new(samples::administer(it))));
    assert_eq!(commands.each_ref().map(Command::version), [Command::FOURTH; 2]);
    let payload = crate::types::Payload::Normal(samples::batch(commands.into()));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let mut encodings = vec![("Entry", encode_with(|out| encode_entry(&entry, out)))];

    let mut hello = codec::Hello {
        probe: true,
        moved_from: Some((samples::log_id(9, 300), 0xfeed)),
        ..samples::hello()
    };
    hello.caller.run = 77;
    let bytes = codec::encode_hello(&hello);
    assert_eq!(codec::decode_hello(&bytes).expect("it was just written"), hello);
    encodings.push(("Hello", bytes));
    let mut welcome = samples::welcome();
    if let Welcome::Protocol { info, .. } = &mut welcome {
        info.run = 78;
    }
    let twin = Welcome::Refused(Unwelcome::Twin("b:7171".to_owned()));
    for (name, welcome) in [("Welcome", welcome), ("Twin", twin)] {
        let bytes = codec::encode_welcome(&welcome);
        assert_eq!(codec::decode_welcome(&bytes).expect("it was just written"), welcome);
        encodings.push((name, bytes));
    }
    let bytes = codec::encode_marks(&samples::marks());
    assert_eq!(codec::decode_marks(&bytes).expect("it was just written"), samples::marks());
    encodings.push(("Marks", bytes));

    let share = Share { weight: Some(4), strict: true, long_waits: false };
    let (domain, limits) =
        ("payments".into(), DomainLimits { queue_max: Some(9), share, hold_target_ms: None });
    let settings = DomainSettings { limits, version: leasehold_core::Revision(880) };
    let row = leasehold_core::row::Row::Domain { domain: "payments".into(), settings };
    let set = Action::SetDomain { domain, limits: Some(limits), expected: Expected::Absent };
    let set = Command::Administer(Box::new(samples::administer(set)));
    assert_eq!(set.version(), Command::FOURTH);
    let payload = crate::types::Payload::Normal(samples::batch(vec![set]));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let bytes = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
    encodings.push(("ShareEntry", bytes));
    let bytes = encode_with(|out| encode_row(&row, out));
    assert_eq!(decode_row(&bytes).expect("it was just written"), row);
    encodings.push(("ShareRow", bytes));
    let named = encodings.into_iter().map(|(name, bytes)| (name.to_owned(), bytes));
    check("fourth.hex", &named.collect::<Vec<_>>());
}

#[test]
fn what_the_eighth_version_adds_keeps_its_bytes() {
    use leasehold_core::command::{Action, Expected};
    use leasehold_core::limits::{DomainLimits, DomainSettings, Share};
    let mut encodings = Vec::new();
    for (name, share) in
        [("", Share::default()), ("Share", Share { strict: true, ..Share::default() })]
    {
        let limits = DomainLimits { queue_max: None, share, hold_target_ms: Some(2_500) };
        let domain = "payments".into();
        let set = Action::SetDomain { domain, limits: Some(limits), expected: Expected::Absent };
        let set = Command::Administer(Box::new(samples::administer(set)));
        assert_eq!(set.version(), Command::EIGHTH);
        let payload = crate::types::Payload::Normal(samples::batch(vec![set]));
        let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
        let bytes = encode_with(|out| encode_entry(&entry, out));
        assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
        encodings.push((format!("HoldTarget{name}Entry"), bytes));

        let settings = DomainSettings { limits, version: leasehold_core::Revision(880) };
        let row = leasehold_core::row::Row::Domain { domain: "payments".into(), settings };
        let bytes = encode_with(|out| encode_row(&row, out));
        assert_eq!(decode_row(&bytes).expect("it was just written"), row);
        encodings.push((format!("HoldTarget{name}Row"), bytes));
    }
    check("eighth.hex", &encodings);
}

#[test]
fn what_the_third_version_adds_keeps_its_bytes() {
    use crate::change::ChangeKind;
    use leasehold_core::catalog::Value;
    use leasehold_core::command::{Action, Administer, CatalogAudit, WriteCatalog};
    use leasehold_core::outcome::{AuditRecord, AuditResult};
    use leasehold_core::row::Row;
    use std::sync::Arc;
    let (action, target) = (Arc::<str>::from("put"), Arc::<str>::from("hours"));
    let order = samples::administer(Action::ChangeCatalog {
        action: action.clone(),
        target: target.clone(),
    });
    let Administer { by, source, reason, settings, .. } = order.clone();
    let audit = Some(CatalogAudit {
        by,
        source,
        reason,
        action: action.clone(),
        target: target.clone(),
        settings,
    });
    let value = Value::new(b"\0asm\xff".as_slice().into());
    let writes = [("new".into(), Some(value.clone())), ("old".into(), None)].into();
    let write = Command::WriteCatalog(Box::new(WriteCatalog {
        expected: 300,
        writes,
        audit,
        rebinds: None,
    }));
    let payload = crate::types::Payload::Normal(samples::batch(vec![write]));
    let entry = crate::types::Entry { log_id: samples::log_id(9, 301), payload };
    let bytes = encode_with(|out| encode_entry(&entry, out));
    assert_eq!(decode_entry(&bytes).expect("it was just written"), entry);
    assert_eq!(peek_entry(&bytes).expect("it was just written").needs, Command::THIRD);
    let mut encodings = vec![("Entry", bytes)];

    let rows = [Row::Catalog { version: 301 }, Row::CatalogEntry { key: "new".into(), value }];
    for (name, row) in ["Catalog", "CatalogEntry"].into_iter().zip(&rows) {
        let bytes = encode_with(|out| encode_row(row, out));
        assert_eq!(decode_row(&bytes).expect("it was just written"), *row);
        assert!((0..bytes.len()).all(|cut| decode_row(&bytes[..cut]).is_err()));
        encodings.push((name, bytes));
    }
    encodings.push(("Digest", leasehold_core::digest_of(rows.into_iter()).to_be_bytes().to_vec()));

    let record = AuditRecord { order, result: AuditResult::Done };
    let bytes = encode_with(|out| encode_audit(77, &record, out));
    assert_eq!(decode_audit(&bytes).expect("it was just written"), (77, record));
    encodings.push(("Audit", bytes));

    let mut changes = samples::changes()[5..7].to_vec();
    changes[0].kind = ChangeKind::CatalogChanged { action, target };
    let tail_at = encode_with(|out| encode_changes(&changes, out)).len();
    let ChangeKind::Granted { policies, .. } = &mut changes[1].kind else { panic!("a grant") };
    *policies = samples::acquire("a").policies;
    let bytes = encode_with(|out| encode_changes(&changes, out));
    assert_eq!(decode_changes(885, &bytes).expect("it was just written"), changes);
    for position in [0, 2] {
        let mut damaged = bytes.clone();
        damaged[tail_at + 1] = position;
        decode_changes(885, &damaged).expect_err("verdicts of no grant");
    }
    encodings.push(("Changes", bytes));

    encodings.push(("ReportAsk", encode_report_request(1, b"?")));
    encodings.push(("Report", encode_reply(&Reply::Report(Some(b"ready".to_vec())))));
    check("third.hex", &each(&encodings, |one| one.0.to_owned(), |one| one.1.clone()));
}

#[test]
fn what_raft_keeps_keeps_its_bytes() {
    let (vote, id, head) = (samples::vote(), samples::log_id(9, 301), samples::slot_head());
    let encodings = [encode_vote(&vote), encode_log_id(id), encode_slot(&head)];
    assert_eq!(decode_vote(&encodings[0]).expect("it was just written"), vote);
    assert_eq!(decode_log_id(&encodings[1]).expect("it was just written"), id);
    assert_eq!(decode_slot(&encodings[2]).expect("it was just written"), head);
    let names = ["Vote", "LogId", "Slot"].map(str::to_owned);
    check("raft.hex", &names.into_iter().zip(encodings).collect::<Vec<_>>());
}

#[test]
fn an_unknown_version_says_what_this_binary_reads() {
    let mut bytes = encode_vote(&samples::vote());
    bytes[0] = 7;
    let error = decode_vote(&bytes).expect_err("version 7 does not exist");
    assert_eq!(error.to_string(), "the vote has format version 7, but this binary reads version 1");
    assert!(matches!(decode_log_id(&[]), Err(DecodeError::Empty { what: "log id" })));
}

#[test]
fn no_damage_makes_a_decoder_panic() {
    let encodings = [
        encode_with(|out| encode_entry(&samples::entries()[1], out)),
        encode_with(|out| encode_record(&samples::record(1, "a", "b", 2), out)),
        encode_slot(&samples::slot_head()),
    ];
    let rows = samples::rows().into_iter().map(|row| encode_with(|out| encode_row(&row, out)));
    for bytes in encodings.into_iter().chain(rows) {
        for cut in 0..bytes.len() {
            decode_anything(&bytes[..cut]);
        }
        for at in 0..bytes.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff, !bytes[at]] {
                let mut damaged = bytes.clone();
                damaged[at] = value;
                decode_anything(&damaged);
            }
        }
    }
}

fn decode_anything(bytes: &[u8]) {
    let _ = decode_entry(bytes);
    let _ = decode_record(bytes);
    let _ = decode_row(bytes);
    let _ = decode_slot(bytes);
    let _ = decode_vote(bytes);
}

#[test]
fn a_flipped_bit_in_a_log_entry_is_noticed() {
    let bytes = encode_with(|out| encode_entry(&samples::entries()[1], out));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(decode_entry(&damaged).is_err(), "byte {at} may change unnoticed");
        assert!(peek_entry(&damaged).is_err(), "byte {at} may change unnoticed");
    }
}

#[test]
fn changes_and_audit_records_keep_their_bytes() {
    let changes = samples::changes();
    let name = |change: &crate::change::Change| first_word(&format!("{:?}", change.kind));
    let one = |change: &crate::change::Change| {
        encode_with(|out| encode_changes(std::slice::from_ref(change), out))
    };
    let mut encodings = each(&changes, name, one);
    encodings.push(("Block".into(), encode_with(|out| encode_changes(&changes, out))));
    let back = decode_changes(880, &encodings[changes.len()].1).expect("it was just written");
    assert_eq!(back, changes);

    for record in samples::audit_records() {
        let bytes = encode_with(|out| encode_audit(77, &record, out));
        assert_eq!(decode_audit(&bytes).expect("it was just written"), (77, record.clone()));
        encodings.push((format!("Deed{:?}", record.result), bytes));
    }
    check("changes.hex", &encodings);
    for (_, bytes) in encodings {
        for cut in 0..bytes.len() {
            let _ = (decode_changes(1, &bytes[..cut]), decode_audit(&bytes[..cut]));
        }
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] = !damaged[at];
            let _ = (decode_changes(1, &damaged), decode_audit(&damaged));
        }
    }
}

#[test]
fn messages_between_peers_keep_their_bytes() {
    let head = samples::slot_head();
    let totals = crate::codec::Totals {
        chunks: head.chunks,
        rows: head.rows,
        bytes: head.bytes,
        digest: head.digest,
        command_version: head.command_version,
    };
    let snapshot = SnapshotRequest { vote: samples::vote(), meta: head.meta, totals };
    let parcel = samples::parcel();
    let append = crate::types::AppendRequest {
        vote: samples::vote(),
        prev_log_id: Some(samples::log_id(9, 300)),
        entries: samples::entries(),
        leader_commit: Some(samples::log_id(9, 299)),
    };
    let timing = AppendTiming { answered: 300, quorum_ms: Some(150) };
    let reach = crate::codec::Reach { ended: (1_767_225_630_000, 41), revision: 900 };
    let encodings = [
        ("Hello", encode_hello(&samples::hello())),
        ("Welcome", encode_welcome(&samples::welcome())),
        ("Snapshot", encode_snapshot(&snapshot)),
        ("Parcel", encode_parcel(&parcel)),
        ("Chunk", encode_chunk(b"a chunk")),
        ("Reach", encode_reply(&Reply::Reach(reach))),
        ("GoOn", encode_reply(&Reply::GoOn)),
        ("Installed", encode_reply(&Reply::Snapshot(samples::vote()))),
        ("DigestsAsk", encode_digests_request()),
        ("Digests", encode_reply(&Reply::Digests(samples::digests()))),
        ("Unable", encode_reply(&Reply::Unable("it is stopping".to_owned()))),
        ("StatusAsk", encode_status_request(&samples::status_request())),
        ("Append", encode_append(&append, timing).0),
    ];
    let encodings = encodings.map(|(name, bytes)| (name.to_owned(), bytes));
    check("peer.hex", &encodings);

    assert_eq!(decode_hello(&encodings[0].1).expect("just written"), samples::hello());
    assert_eq!(decode_welcome(&encodings[1].1).expect("just written"), samples::welcome());
    assert!(
        matches!(decode_peer_request(&encodings[2].1, 3), Ok(PeerRequest::Snapshot(back)) if back == snapshot)
    );
    assert!(
        matches!(decode_peer_request(&encodings[3].1, 3), Ok(PeerRequest::Parcel(back)) if back == parcel)
    );
    assert!(matches!(decode_reply(&encodings[5].1), Ok(Reply::Reach(back)) if back == reach));
    let asked = decode_peer_request(&encodings[11].1, 3);
    assert!(matches!(asked, Ok(PeerRequest::Status(back)) if back == samples::status_request()));
    let back = decode_peer_request(&encodings[12].1, 3);
    let same = |back: &crate::types::AppendRequest| format!("{back:?}") == format!("{append:?}");
    assert!(matches!(back, Ok(PeerRequest::Append(back, dated)) if same(&back) && dated == timing));
    for (name, bytes) in encodings {
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert!(
                decode_peer_request(&damaged, 3).is_err(),
                "{name}: byte {at} may change unnoticed"
            );
            assert!(decode_reply(&damaged).is_err(), "{name}: byte {at} may change unnoticed");
            assert!(
                decode_peer_request(&bytes[..at], 3).is_err()
                    && decode_reply(&bytes[..at]).is_err()
            );
        }
    }
}

#[test]
fn backups_keep_their_bytes() {
    let (head, piece, end) = (samples::backup_head(), samples::parcel(), samples::backup_end());
    let encodings = [
        ("Head", encode_with(|out| encode_backup_head(&head, out))),
        ("Piece", encode_with(|out| encode_backup_piece(&piece, out))),
        ("End", encode_with(|out| encode_backup_end(&end, out))),
        ("Frames", samples::backup_frames()),
    ];
    assert_eq!(decode_backup_head(&encodings[0].1).expect("it was just written"), head);
    assert_eq!(decode_backup_piece(&encodings[1].1).expect("it was just written"), piece);
    assert_eq!(decode_backup_end(&encodings[2].1).expect("it was just written"), end);
    let encodings = encodings.map(|(name, bytes)| (name.to_owned(), bytes));
    check("backup.hex", &encodings);
    for (_, bytes) in &encodings {
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] = !damaged[at];
            for bytes in [&damaged[..], &bytes[..at]] {
                let _ = (decode_backup_head(bytes), decode_backup_end(bytes));
                let _ = decode_backup_piece(bytes);
            }
        }
    }
}

/// A valid checksum does not imply valid content.
#[test]
fn a_parcel_whose_rows_do_not_add_up_is_refused() {
    let good = encode_parcel(&samples::parcel());
    let reseal = |mut bytes: Vec<u8>| {
        let crc = crc32fast::hash(&bytes[5..]);
        bytes[1..5].copy_from_slice(&crc.to_le_bytes());
        decode_peer_request(&bytes, 3)
    };
    assert!(reseal(good.clone()).is_ok());
    let longer = [&good[..], b"x"].concat();
    assert!(matches!(reseal(longer), Err(DecodeError::Trailing { bytes: 1, .. })));
    reseal(good[..good.len() - 1].to_vec()).expect_err("a row is cut off");
    for at in 6..good.len() {
        let mut other = good.clone();
        other[at] = !other[at];
        let _ = reseal(other);
    }
}

/// An older node must report the version, not corruption.
#[test]
fn what_takes_a_newer_node_says_so_before_it_is_understood() {
    let raise = crate::types::Entry {
        log_id: samples::log_id(9, 301),
        payload: crate::types::Payload::Normal(samples::batch(vec![
            Command::RaiseCommandVersion { to: 7 },
        ])),
    };
    let mut bytes = encode_with(|out| encode_entry(&raise, out));
    assert_eq!(peek_entry(&bytes).expect("whole").needs, 7);
    assert_eq!(decode_known_entry(&bytes, 7).expect("known"), raise);
    // Simulate a command that this build lacks.
    let last = bytes.len() - 2;
    bytes[last] = 0xee;
    let crc = crc32fast::hash(&bytes[5..]);
    bytes[1..5].copy_from_slice(&crc.to_le_bytes());
    let error = decode_known_entry(&bytes, 6).expect_err("6 is below 7");
    assert_eq!(
        error.to_string(),
        "the log entry needs command version 7, but this binary supports command versions only up \
         to 6"
    );
    assert!(matches!(decode_known_entry(&bytes, 7), Err(DecodeError::Malformed { .. })));
    assert_eq!(peek_entry(&bytes).expect("its head is whole").log_id, raise.log_id);

    let head = samples::slot_head();
    let totals = crate::codec::Totals {
        command_version: head.command_version,
        ..crate::codec::Totals::default()
    };
    let snapshot =
        encode_snapshot(&SnapshotRequest { vote: samples::vote(), meta: head.meta, totals });
    let refused = decode_peer_request(&snapshot, 2);
    assert!(matches!(refused, Err(DecodeError::Commands { needs: 3, knows: 2, .. })));
}

/// Newer releases may append fields to the handshake.
#[test]
fn a_greeting_may_end_with_what_a_newer_release_added() {
    let longer = |bytes: Vec<u8>| {
        let mut bytes = [&bytes[..], b"more"].concat();
        let crc = crc32fast::hash(&bytes[5..]);
        bytes[1..5].copy_from_slice(&crc.to_le_bytes());
        bytes
    };
    let (mut hello, mut welcome) = (samples::hello(), samples::welcome());
    if let crate::codec::Welcome::Protocol { info, .. } = &mut welcome {
        (hello.caller.run, info.run) = (77, 78);
    }
    assert_eq!(decode_hello(&longer(encode_hello(&hello))).expect("it is passed over"), hello);
    let bytes = longer(encode_welcome(&welcome));
    assert_eq!(decode_welcome(&bytes).expect("the rest is passed over"), welcome);
}
