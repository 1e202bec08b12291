//! The two copies, the bounds, and files that leave their paths.

use super::*;
use crate::codec::samples::{self, log_id};
use crate::log_end::{GrantPause, PossibleLoss};
use crate::storage::testing::{append, entries, entry, open_dir, setup, take};
use leasehold_core::LeaseId;
use leasehold_core::command::Acquire;

#[test]
fn the_largest_marks_fit_their_copy() {
    let (id, pause) =
        (Some(log_id(u64::MAX, u64::MAX)), GrantPause { floor: u64::MAX, ttl_ms: u64::MAX });
    let mut vote = samples::vote();
    (vote.leader_id.term, vote.leader_id.voted_for) = (u64::MAX, u64::MAX);
    let marks = Marks {
        node: u64::MAX,
        token: u64::MAX,
        ttl_ms: [u64::MAX; 2],
        boot: u32::MAX,
        vote: Some(vote),
        end: LogEnd {
            last: id,
            possible_loss: Some(PossibleLoss { upto: id, has_vote: true, cost: pause }),
            required_pause: pause,
        },
        ..samples::marks()
    };
    assert_eq!(codec::decode_marks(&codec::encode_marks(&marks)).ok(), Some(marks));
}

#[test]
fn a_torn_first_copy_leaves_the_second_as_a_lower_bound() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let marks = Marks { boot: boot(), ..samples::marks() };
    let watermark = Watermark::open(dir.path(), marks.clone(), &[]).expect("written");
    watermark.advance(Some(log_id(9, 400)), marks.vote).expect("written");
    let newest = read(dir.path()).expect("it is whole");
    assert!(newest.is_exact() && newest.end.last == Some(log_id(9, 400)));

    watermark.file.write_all_at(b"torn", COPIES[0] + 20).expect("written");
    let older = read(dir.path()).expect("one copy is whole");
    assert!(!older.is_exact() && older.end == marks.end);
    watermark.file.write_all_at(b"torn", COPIES[1] + 20).expect("written");
    assert_eq!(read(dir.path()), None);
}

#[test]
fn it_bounds_the_tokens_and_the_ttls_of_entries_and_forgets_old_ttls() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let watermark = Watermark::open(dir.path(), Marks::default(), &[]).expect("written");
    let capped = Acquire {
        basis: Basis::Single { lease: LeaseId(9), ttl_ms: 900_000 },
        ttl_cap_ms: Some(40_000),
        permits: None,
        ..samples::acquire("b")
    };
    let floor = Command::RaiseTokenFloor { floor: 500 };
    watermark.count(&[entry(1, 1, vec![take("a", 1), floor, Command::Acquire(capped.into())])]);
    assert_eq!(watermark.marks.lock().token, 501);
    let recent_after = |longest_open_ms| {
        watermark.begin_period(longest_open_ms);
        watermark.marks.lock().recent_ttl_ms()
    };
    assert_eq!([0, 7_000, 0].map(recent_after), [40_000, 7_000, 0]);
}

#[tokio::test]
async fn nothing_is_acknowledged_after_the_directory_has_left_its_path() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let [dir, moved] = ["data", "moved"].map(|name| home.path().join(name));
    let mut opened = open_dir(&dir);
    append(&mut opened.log, entries(1..5)).await.expect("synced");
    fs::rename(&dir, &moved).expect("moved");
    let refused = append(&mut opened.log, entries(5..6)).await.expect_err("it is gone");
    assert!(leasehold_util::error_chain(&refused).contains("log.wal was moved"), "{refused:?}");
    drop(opened);

    let refusal = crate::storage::open::open(setup(&dir)).err().expect("it is no new node");
    assert!(refusal.to_string().contains("were moved or deleted"), "{refusal}");
    assert_eq!(open_dir(&moved).watermark.end().possible_loss, None);
}
