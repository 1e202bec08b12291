//! What readers and watchers see.

use super::*;

fn waiter(position: usize, client_id: &'static str, mode: Mode) -> Waiter<'static> {
    let mut waiter = Waiter::new(position, client_id, mode);
    waiter.waiting_ms = 800;
    waiter
}

#[test]
fn leases_and_their_answers() {
    let open = OpenLease { client_id: "w1".into(), ttl_ms: 30_000, metadata: Some(metadata()) };
    check("open_lease", &open);
    check(
        "lease_opened",
        &LeaseOpened {
            remaining_ms: None,
            lease_id: LEASE,
            client_id: "w1".into(),
            ttl_ms: 30_000,
            expires_in_ms: 29_990,
            valid_for_ms: 29_900,
        },
    );
    check("keep_alive", &KeepAlive { client_id: Some("w1".into()) });
    let many = KeepAliveMany { lease_ids: vec![LEASE.to_string().into()], client_id: None };
    check("keep_alive_many", &many);
    let mut kept = KeptAlive::new(LEASE);
    kept.expires_in_ms = Some(30_000);
    kept.valid_for_ms = Some(29_990);
    kept.ended_grants = vec![ended_grant()];
    kept.draining_grants = vec![draining_grant()];
    let mut lost = KeptAlive::new(HexId(7));
    lost.code = Some(Code::LeaseEnded);
    check("kept_alive_many", &KeptAliveMany { results: vec![kept, lost] });
    check("lease_ended", &LeaseEnded { ended: true });
}

#[test]
fn a_lease_as_a_reader_sees_it() {
    let mut lease = Lease::new(LEASE, "w1", 30_000, AT);
    lease.earliest_end_in_ms = 12_000;
    lease.latest_end_in_ms = 14_000;
    lease.grants_total = 1;
    lease.waiting_total = 1;
    check("leases", &Page { items: vec![lease.clone()], next_cursor: None, total: Some(1) });

    let grant = LeaseGrant {
        resource: "invoice/42".into(),
        token: 34,
        mode: Mode::Exclusive,
        granted_at: AT,
    };
    lease.grants = Some(vec![grant]);
    lease.waiting_for = Some(vec!["invoice/43".into()]);
    check("lease", &lease);
}

#[test]
fn locks_as_readers_see_them() {
    let mut draining = holder();
    draining.draining = true;
    draining.metadata = Some(metadata());
    let mut held = Lock::new("invoice/42", vec![draining]);
    held.queue = vec![waiter(1, "w2", Mode::Shared)];
    held.queue_length = 1;
    held.last_token = Some(33);
    check("lock_held", &held);
    check("lock_free", &Lock::new("invoice/42", Vec::new()));

    let summary = LockSummary::new("invoice/42", vec![holder()]);
    let page = Page { items: vec![summary], next_cursor: Some("invoice/42".into()), total: None };
    check("locks", &page);
    check("health", &Health::new(None));
}

#[test]
fn events_as_a_watcher_sees_them() {
    let least = Event::new(118, EventKind::HistoryTrimmed, AT);
    check("event_least", &least);
    check(
        "event_most",
        &Event {
            event: EventKind::Forced,
            resource: Some("invoice/42".into()),
            domain: Some("invoice".into()),
            client_id: Some("w1".into()),
            token: Some(33),
            mode: Some(Mode::Exclusive),
            priority: Some(3),
            ttl_ms: Some(10_000),
            granted_at: Some(AT),
            how: Some("forced".into()),
            by: Some("alice".into()),
            action: Some("force_release_now".into()),
            reason: Some("the job hangs".into()),
            result: Some("done".into()),
            ..least
        },
    );
    check("event_kinds", &EventKind::ALL.to_vec());
    check("gap", &Gap { from: "118".into(), to: "240".into() });
    assert_eq!(Gap::EVENT, "gap");
}

#[test]
fn every_kind_of_event_reads_as_it_is_written_and_an_unknown_one_is_read() {
    for kind in EventKind::ALL {
        let text = format!("\"{}\"", kind.as_str());
        assert_eq!(serde_json::to_string(kind).expect("written"), text);
    }
    let newer: EventKind = serde_json::from_str("\"of_a_newer_service\"").expect("skipped");
    assert_eq!(newer, EventKind::Other);
}

#[test]
fn grants_as_the_history_has_them() {
    let mut live = GrantRecord::new("invoice/42", 34, "w1", "anonymous", Mode::Exclusive, AT);
    live.expires_in_ms = Some(9_990);
    let mut ended = GrantRecord::new("invoice/42", 33, "w1", "anonymous", Mode::Exclusive, AT);
    ended.state = GrantState::Ended;
    ended.ended_at = Some(AT);
    ended.how = Some(EndedHow::PassedOn);
    ended.valid = Some(true);
    ended.policies = vec![PolicyVerdict::new("hours", "3", "allow")];
    ended.metadata = Some(metadata());
    let page = Page { items: vec![live, ended], next_cursor: Some("33".into()), total: None };
    check("grants", &page);
    use EndedHow::{Cancelled, Expired, Forced, PassedOn, Released, Restored, Revoked};
    let ends = vec![Released, Expired, Forced, Revoked, PassedOn, Restored, Cancelled];
    check("ends", &ends);
}

#[test]
fn why_a_client_waits() {
    check("why_free", &Why::new("invoice/42", WhyState::Free, "the lock is free"));

    let mut why =
        Why::new("invoice/42", WhyState::Waits, "w1 holds the lock, and w3 stands before");
    why.client_id = Some("w2".into());
    why.request_id = Some("r-1".into());
    why.code = Some(Code::Held);
    why.token = Some(33);
    why.waiter = Some(waiter(2, "w2", Mode::Exclusive));
    why.ahead = vec![waiter(1, "w3", Mode::Exclusive)];
    why.ahead_total = 1;
    why.holders = vec![holder()];
    why.holders_total = 1;
    why.limits = vec![usage()];
    why.cycle = Some(vec![CycleStep::new("w2", "a")]);
    why.policies = vec![PolicyVerdict::new("hours", "3", "allow")];
    check("why_waits", &why);

    use WhyState::{Detached, Free, Holds, Waits, WouldBeRefused, WouldWait};
    check("why_states", &vec![Holds, Waits, Detached, Free, WouldWait, WouldBeRefused]);
}

#[test]
fn clients_as_readers_see_them() {
    let client = ClientSummary {
        address: None,
        metadata: None,
        renewed_at: None,
        client_id: "w1".into(),
        principal: "anonymous".into(),
        leases: 1,
        grants: 2,
        waiting: 3,
    };
    check("clients", &Page { items: vec![client], next_cursor: None, total: Some(1) });
}
