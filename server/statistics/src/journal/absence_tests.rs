//! The outages that a new leader records. All times are in seconds.

use super::absence::name_silent;
use super::coverage::Role;
use super::entry::{Entry, Event, Names};
use super::testing::Member;
use super::timeline::What;
use super::{Filter, Period};
use leasehold_core::Scope;
use leasehold_wire::api::{AbsenceCause, AbsentNode, Journal, JournalKind, Time};

fn ms(second: u64) -> u64 {
    second * 1_000
}

/// A node whose record stays in memory. Node 1 leads.
fn member(node: u64) -> Member {
    let member = Member::start(node, "/nonexistent".as_ref(), 64 << 20, 0);
    if node != 1 {
        member.recorder.take_role(Role::FollowerOf(1), 0);
    }
    member
}

fn idle(member: &Member, seconds: std::ops::RangeInclusive<u64>) {
    seconds.for_each(|second| member.recorder.tick(ms(second), None));
}

fn loses_leader(member: &Member, second: u64) {
    member.recorder.take_role(Role::Leaderless, ms(second));
}

/// The first of those that answer wins an election among three voters.
fn elect(answering: &[&Member], second: u64) -> Journal {
    let leader = answering[0];
    leader.recorder.take_role(Role::Leader, ms(second));
    for follower in &answering[1..] {
        follower.recorder.take_role(Role::FollowerOf(leader.recorder.run().node), ms(second));
    }
    leader.record_outages(answering, 3, ms(second));
    leader.list(Period::Last(3_600_000), ms(second + 1), &Filter::new(Scope::default(), 50))
}

fn outages(journal: &Journal) -> Vec<(u64, u64, bool, &str)> {
    let outages = journal.entries.iter().filter(|entry| entry.kind == JournalKind::Outage);
    let second = |time: Time| time.0 / 1_000;
    outages
        .map(|it| {
            (second(it.at), second(it.until), it.at_least, it.detail.as_deref().unwrap_or(""))
        })
        .collect()
}

#[test]
fn a_crash_of_an_idle_cluster_is_an_outage_from_its_latest_moment() {
    let nodes = [1, 2, 3].map(member);
    nodes.iter().for_each(|node| idle(node, 1..=185));
    let [one, two, _] = nodes.each_ref().map(|node| node.restart(ms(225)));
    assert_eq!(outages(&elect(&[&one, &two], 226)), [(193, 226, true, "Nodes 1, 2 crashed.")]);
}

#[test]
fn a_stop_of_all_nodes_begins_with_the_second_and_is_exact_if_all_tell_of_it() {
    let nodes = [1, 2, 3].map(member);
    for (node, second) in nodes.iter().zip([30, 10, 20]) {
        node.recorder.stop(ms(second));
    }
    let back = || nodes.each_ref().map(|node| node.restart(ms(50)));
    assert_eq!(
        outages(&elect(&back().each_ref(), 51)),
        [(20, 51, false, "Nodes 1, 2, 3 shut down.")]
    );
    assert_eq!(
        outages(&elect(&back().each_ref()[..2], 51)),
        [(30, 51, true, "Nodes 1, 2 shut down.")]
    );
}

#[test]
fn the_survivor_of_two_crashes_dates_the_outage_although_the_crashes_are_vague() {
    let [survivor, crashed] = [1, 2].map(member);
    idle(&crashed, 1..=20);
    loses_leader(&survivor, 22);
    let back = crashed.restart(ms(26));
    assert_eq!(outages(&elect(&[&survivor, &back], 27)), [(22, 27, true, "Node 2 crashed.")]);
}

#[test]
fn a_node_that_was_cut_off_proves_no_outage() {
    let [leader, cut_off, other] = [1, 2, 3].map(member);
    loses_leader(&cut_off, 10);
    loses_leader(&other, 49);
    assert_eq!(outages(&elect(&[&cut_off, &other], 50)), []);

    // It had its leader back just before that crashed.
    let cut_off = member(2);
    idle(&leader, 1..=20);
    loses_leader(&cut_off, 20);
    cut_off.recorder.take_role(Role::FollowerOf(1), ms(24));
    assert_eq!(outages(&elect(&[&leader.restart(ms(25)), &cut_off], 25)), []);
}

#[test]
fn a_node_without_a_record_proves_no_outage() {
    let stopped = member(2);
    stopped.recorder.stop(ms(10));
    let new = Member::start(3, "/nonexistent".as_ref(), 64 << 20, ms(50));
    assert_eq!(outages(&elect(&[&stopped.restart(ms(50)), &new], 51)), []);
}

#[test]
fn a_freeze_is_an_outage_only_if_it_hits_a_majority() {
    for (frozen, expected) in [(1, vec![]), (2, vec![(20, 200, false, "Nodes 1, 2 froze.")])] {
        let nodes = [1, 2, 3].map(member);
        for node in &nodes[..frozen] {
            idle(node, 1..=19);
            node.recorder.expect_tick(Some(ms(20)));
        }
        let journal = elect(&nodes.each_ref(), 200);
        assert_eq!(outages(&journal), expected);
        assert_eq!(journal.gaps, []);
    }
}

#[test]
fn a_second_leader_does_not_list_the_outage_again_but_records_it_if_the_first_could_not() {
    let [one, two, three] = [1, 2, 3].map(member);
    [&one, &two, &three].into_iter().for_each(|node| loses_leader(node, 10));
    elect(&[&one, &two, &three], 20);
    assert_eq!(outages(&elect(&[&one, &two], 25)), [(10, 20, true, "")]);
    assert_eq!(outages(&elect(&[&two, &three], 30)), [(10, 20, true, "")]);
}

#[test]
fn two_outages_with_a_second_of_service_between_them_stay_two() {
    let [one, two] = [1, 2].map(member);
    let lose_quorum = |from, to| {
        [&one, &two].into_iter().for_each(|node| loses_leader(node, from));
        elect(&[&one, &two], to)
    };
    lose_quorum(10, 20);
    assert_eq!(outages(&lose_quorum(21, 30)), [(21, 30, true, ""), (10, 20, true, "")]);
}

#[test]
fn an_outage_that_goes_on_is_listed_before_anybody_can_record_it() {
    let node = member(1);
    loses_leader(&node, 10);
    let journal = node.list(Period::Last(3_600_000), ms(40), &Filter::new(Scope::default(), 50));
    assert_eq!(outages(&journal), [(10, 40, true, "")]);
}

#[test]
fn a_removal_does_not_turn_an_earlier_absence_into_an_outage() {
    let [leader, follower] = [1, 2].map(member);
    loses_leader(&follower, 10);
    follower.recorder.take_role(Role::FollowerOf(1), ms(20));
    leader.record_outages(&[&leader, &follower], 2, ms(25));
    let journal = leader.list(Period::Last(3_600_000), ms(26), &Filter::new(Scope::default(), 50));
    assert_eq!(outages(&journal), []);
}

#[test]
fn a_node_whose_clock_was_set_back_still_tells_its_absences() {
    let [one, two] =
        [1, 2].map(|node| Member::start(node, "/nonexistent".as_ref(), 64 << 20, ms(10)));
    for node in [&one, &two] {
        node.recorder.set_clock(ms(2));
        idle(node, 3..=100);
        loses_leader(node, 100);
    }
    assert_eq!(outages(&elect(&[&one, &two], 110)), [(100, 110, true, "")]);
}

#[test]
fn a_crash_is_taken_back_if_the_rest_of_the_record_arrives() {
    let node = member(1);
    idle(&node, 1..=10);
    let back = node.restart(ms(30));
    back.record_crashes();
    let crashes = || {
        let journal =
            back.list(Period::Last(3_600_000), ms(31), &Filter::new(Scope::default(), 50));
        journal.entries.iter().filter(|entry| entry.kind == JournalKind::Crash).count()
    };
    assert_eq!(crashes(), 1);
    node.recorder.stop(ms(12));
    node.store.unsaved().into_iter().for_each(|segment| _ = back.store.add(segment));
    assert_eq!(crashes(), 0);
}

#[test]
fn an_outage_lasts_until_the_winner_of_the_election_serves() {
    let nodes = [1, 2, 3].map(member);
    nodes.iter().for_each(|node| loses_leader(node, 10));
    nodes[1..].iter().for_each(|node| node.recorder.take_role(Role::FollowerOf(1), ms(20)));
    assert_eq!(outages(&elect(&nodes.each_ref(), 24)), [(10, 24, true, "")]);
}

#[test]
fn a_winner_that_never_serves_prolongs_no_outage_beyond_the_next_leader() {
    let [one, two, three] = [1, 2, 3].map(member);
    [&one, &two, &three].into_iter().for_each(|node| loses_leader(node, 10));
    two.recorder.take_role(Role::FollowerOf(1), ms(20));
    elect(&[&three, &two], 22);
    assert_eq!(outages(&elect(&[&one, &two], 40)), [(10, 22, true, "")]);
}

#[test]
fn a_silent_voter_is_named_only_in_the_outage_that_has_just_ended() {
    let outage = |from, to, nodes: &[AbsentNode]| {
        let nodes = nodes.iter().copied().collect();
        What::Outage { at_least: true, nodes }.during(ms(from)..ms(to))
    };
    let mut outages = [outage(10, 20, &[]), outage(25, 30, &[])];
    let stopped = member(2);
    stopped.recorder.stop(ms(24));
    name_silent(&mut outages, &[2, 3], &stopped.store.contents().coverage, ms(30));
    let named = [AbsentNode::new(2, AbsenceCause::Stop), AbsentNode::new(3, AbsenceCause::Silence)];
    assert_eq!(outages, [outage(10, 20, &[]), outage(25, 30, &named)]);

    let crashed = AbsentNode::new(3, AbsenceCause::Crash);
    let listed = outage(25, 30, &[named[1], crashed]).to_api().expect("it is listed");
    assert_eq!(listed.nodes, [crashed]);
}

#[test]
fn a_grant_from_the_first_moment_of_an_outage_was_held_in_it() {
    let is_held = |granted: u64| {
        let expiry = Entry::new(Event::Expiry, Names::NONE, ms(60));
        let took_ms = Some(ms(60 - granted));
        Entry { took_ms, last_outage_at_ms: ms(10), ..expiry }.into_api().held_in_outage
    };
    assert_eq!([9, 11, 30].map(is_held), [true, true, false]);
}
