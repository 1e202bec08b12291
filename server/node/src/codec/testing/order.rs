//! Pins what the golden files cannot see: variants without a sample, and the order of fields whose
//! sample values are equal.

use super::samples;
use crate::codec::{DecodeError, ROW, read_bare};
use crate::status::RaftState;
use leasehold_core::command::{EndedHow, Expected, ForceWhen, LeftHow};
use leasehold_core::row::Row;
use leasehold_core::{ClientId, Limits, Principal, RequestId, ResourceName};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("a vector grows")
}

#[test]
fn variants_keep_their_tags() {
    use EndedHow::{Expired, Forced, PassedOn, Released, Restored, Revoked};
    use LeftHow::{Deadlock, Disconnected, LeaseEnded, TimedOut};
    use RaftState::{Candidate, Follower, Leader, Learner, Stopped};
    let ended = [Released, Expired, Forced, Revoked, PassedOn, Restored, EndedHow::Cancelled];
    assert_eq!(encode(&ended), [0, 1, 2, 3, 4, 5, 6]);
    let left = [TimedOut, Disconnected, LeftHow::Cancelled, LeaseEnded, Deadlock, LeftHow::Denied];
    assert_eq!(encode(&left), [0, 1, 2, 3, 4, 5]);
    assert_eq!(encode(&[Learner, Follower, Candidate, Leader, Stopped]), [0, 1, 2, 3, 4]);
    assert_eq!(encode(&(Expected::Any, ForceWhen::Drain)), [0, 0]);
}

#[test]
fn limits_with_equal_defaults_keep_their_order() {
    let positions: Vec<u8> = (0..18).collect();
    let limits: Limits = read_bare(ROW, &positions).expect("eighteen numbers");
    assert_eq!((limits.queue_max, limits.piece_max), (2, 11));
    assert_eq!((limits.client_tickets_max, limits.lease_items_max, limits.walk_max), (3, 7, 12));
    assert_eq!((limits.client_ended_max, limits.overtaken_max), (9, 13));
    assert_eq!((limits.ended_max, limits.history_max), (10, 16));
}

/// Asserts that each change first shows at a later byte than the one before.
fn assert_order<T: Serialize + Clone>(sample: &T, changes: &[fn(&mut T)]) {
    let offsets = changes.iter().map(|change| {
        let mut changed = sample.clone();
        change(&mut changed);
        let mut pairs = encode(sample).into_iter().zip(encode(&changed));
        pairs.position(|(before, after)| before != after).expect("the field is stored")
    });
    assert!(offsets.is_sorted());
}

#[test]
fn flags_keep_their_order() {
    assert_order(&samples::acquire("a"), &[|a| a.wait = false, |a| a.keep_place = false]);
    let grant = samples::grant(1, "a", "b");
    assert_order(&grant, &[|g| g.single = false, |g| g.attachment = 0, |g| g.draining = false]);
    let Row::Ticket(ticket) = &samples::rows()[5] else { panic!("the sixth row is a ticket") };
    assert_order(&**ticket, &[|t| t.attached = false, |t| t.keep_place = false]);
}

#[test]
fn decoding_validates_names() {
    fn check<T: DeserializeOwned>(max_bytes: usize) {
        let decode = |text: &str| read_bare::<T>(ROW, &encode(&text));
        assert!(decode(&"x".repeat(max_bytes)).is_ok());
        for text in ["", "a\n", &"x".repeat(max_bytes + 1)] {
            assert!(matches!(decode(text), Err(DecodeError::Malformed { .. })), "{text:?}");
        }
    }
    check::<ResourceName>(512);
    check::<ClientId>(256);
    check::<Principal>(256);
    check::<RequestId>(128);
}
