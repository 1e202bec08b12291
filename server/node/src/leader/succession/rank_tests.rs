//! The ranking, through all kinds of leaders and voters.

use super::Problem::{DiskFull, EntriesLost, PolicyMissing, Uncallable, VoterCutOff};
use super::*;

const TRANSFERS: [Occasion; 3] =
    [Occasion::Problem(DiskFull), Occasion::Problem(PolicyMissing), Occasion::Problem(VoterCutOff)];

fn lacking(names: &str) -> Fitness {
    let lacks = names.split_whitespace().map(|name| (Some(name.into()), name.to_owned()));
    Fitness { is_full: false, lacks: Some(lacks.collect()), reaches: 2 }
}

fn every_fitness() -> Vec<Fitness> {
    let mut all = Vec::new();
    for names in ["", "a", "b", "a b"] {
        for is_full in [false, true] {
            all.extend([1, 2].map(|reaches| Fitness { is_full, reaches, ..lacking(names) }));
        }
    }
    all
}

fn voter(id: u64, fitness: Fitness) -> Voter {
    Voter { id, follows: true, is_healthy: true, fitness, ..Voter::default() }
}

fn of_three(leader: Fitness, voters: &[Voter]) -> Candidates {
    Candidates {
        leader_id: 1,
        leader,
        voters: voters.into(),
        quorum: Quorum::of_sets(&[&[1, 2, 3]]),
    }
}

#[test]
fn on_every_occasion_a_sound_voter_comes_before_a_flawed_one_with_a_longer_log() {
    let sound = Voter { lag: 9, cannot_call: true, ..voter(3, lacking("")) };
    let others = [Occasion::Request, Occasion::Departure, Occasion::Problem(Uncallable)];
    let mut flawed: Vec<Voter> = every_fitness().into_iter().map(|it| voter(2, it)).collect();
    // That is the one fitness without a flaw.
    flawed[1].is_healthy = false;
    for flawed in flawed {
        let voters = [Voter { cannot_call: true, ..flawed }, sound.clone()];
        for leader in every_fitness() {
            let candidates = of_three(leader, &voters);
            assert_eq!(candidates.rank(Occasion::Departure), [3, 2]);
            for occasion in TRANSFERS.into_iter().chain(others) {
                assert_ne!(candidates.rank(occasion).first(), Some(&2), "{candidates:?}");
            }
        }
    }
}

#[test]
fn hand_overs_that_nobody_asked_for_come_to_an_end() {
    let solves = |leader: &Fitness, next: &Fitness| {
        let candidates = of_three(leader.clone(), &[voter(2, next.clone())]);
        TRANSFERS.iter().any(|occasion| !candidates.rank(*occasion).is_empty())
    };
    let mut leaders = every_fitness();
    for _ in every_fitness() {
        let mut successors = every_fitness();
        successors.retain(|next| leaders.iter().any(|leader| solves(leader, next)));
        leaders = successors;
    }
    assert!(leaders.is_empty(), "these are in a circle: {leaders:?}");
}

#[test]
fn a_problem_is_solved_only_by_a_voter_that_can_grant() {
    let impaired = Fitness { is_full: true, reaches: 1, ..lacking("a") };
    let sound = voter(2, lacking(""));
    let unable = [
        Voter { is_healthy: false, ..sound.clone() },
        Voter { follows: false, ..sound.clone() },
        Voter { lag: LAG_MAX + 1, ..sound.clone() },
        voter(2, Fitness { is_full: true, ..lacking("") }),
    ];
    for occasion in TRANSFERS {
        assert_eq!(of_three(impaired.clone(), &[voter(2, lacking(""))]).rank(occasion), [2]);
        assert!(of_three(impaired.clone(), &unable).rank(occasion).is_empty());
    }
}

#[test]
fn a_leader_resigns_only_for_a_quorum_that_would_elect_the_successor() {
    let stuck =
        |id, lag| Voter { lag, cannot_call: true, awaits_entry: true, ..voter(id, lacking("")) };
    let one = of_three(lacking(""), &[stuck(2, 5), voter(3, lacking(""))]);
    assert!(one.rank(Occasion::Problem(Uncallable)).is_empty());
    assert!(one.rank(Occasion::Problem(EntriesLost)).is_empty());
    let both = of_three(lacking(""), &[stuck(2, 5), stuck(3, 4)]);
    assert_eq!(both.rank(Occasion::Problem(Uncallable)), [3, 2]);
    assert_eq!(both.rank(Occasion::Problem(EntriesLost)), [3]);
}

#[test]
fn a_voter_that_is_cut_off_counts_for_that_quorum_and_a_dead_one_does_not() {
    let stuck = Voter { lag: 5, awaits_entry: true, cannot_call: true, ..voter(2, lacking("")) };
    let dead = Voter { id: 3, lag: 5, ..Voter::default() };
    let cut_off = Voter { is_cut_off: true, ..dead.clone() };
    for problem in [EntriesLost, Uncallable] {
        let rank =
            |voters: &[Voter]| of_three(lacking(""), voters).rank(Occasion::Problem(problem));
        assert_eq!(rank(&[stuck.clone(), cut_off.clone()]), [2]);
        assert!(rank(&[stuck.clone(), dead.clone()]).is_empty());
        assert!(rank(&[voter(2, lacking("")), cut_off.clone()]).is_empty(), "a quorum serves");
    }
}

#[test]
fn a_leader_stays_if_each_node_can_call_only_the_next() {
    let next = Voter { cannot_call: true, ..voter(2, lacking("")) };
    let previous = Voter { id: 3, is_cut_off: true, calls_leader: true, ..Voter::default() };
    let ring = of_three(lacking(""), &[next, previous]);
    assert!(ring.rank(Occasion::Problem(Uncallable)).is_empty());
}

#[test]
fn a_voter_that_needs_a_snapshot_counts_for_that_quorum_but_is_no_successor() {
    let stuck = Voter { lag: 5, awaits_entry: true, ..voter(2, lacking("")) };
    let far_behind = Voter { id: 3, lag: 5_000, needs_snapshot: true, ..stuck.clone() };
    let cut_off = Voter { id: 2, is_cut_off: true, ..Voter::default() };
    let rank =
        |voters: &[Voter]| of_three(lacking(""), voters).rank(Occasion::Problem(EntriesLost));
    assert_eq!(rank(&[stuck, far_behind.clone()]), [2]);
    assert!(rank(&[cut_off, far_behind]).is_empty());
}

#[test]
fn an_operator_may_name_a_full_voter_but_none_that_runs_fewer_policies() {
    let full = voter(2, Fitness { is_full: true, ..lacking("") });
    let mut candidates = of_three(lacking(""), &[full, voter(3, lacking("a"))]);
    let lacks_policy = Err(TransferError::LacksPolicy { id: 3, why: "a".to_owned() });
    assert_eq!(candidates.on_request(Some(2)), Ok(2));
    assert_eq!(candidates.on_request(Some(3)), lacks_policy);
    candidates.voters[0].follows = false;
    assert_eq!(candidates.on_request(Some(2)), Err(TransferError::Silent { id: 2 }));
    assert_eq!(candidates.on_request(None), lacks_policy);
    candidates.voters[1].follows = false;
    assert_eq!(candidates.on_request(None), Err(TransferError::NoCandidate));
}

#[test]
fn a_leader_that_stops_waits_for_no_election_without_a_quorum() {
    let mut candidates = of_three(lacking(""), &[voter(2, lacking(""))]);
    assert_eq!(candidates.rank(Occasion::Departure), [2]);
    candidates.quorum = Quorum::of_sets(&[&[1, 2, 3, 4, 5]]);
    assert!(candidates.rank(Occasion::Departure).is_empty());
}
