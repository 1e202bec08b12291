//! Ids as text and as bytes.

use leasehold_core::ids::be_bytes;
use leasehold_core::{ClusterId, LeaseId};
use serde::de::value::{Error, SeqDeserializer};

const ID: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;
const TEXT: &str = "0123456789abcdef0011223344556677";

#[test]
fn an_id_has_one_spelling() {
    assert_eq!([LeaseId(ID).to_string(), ClusterId(ID).to_string()], [TEXT; 2]);
    assert_eq!(LeaseId::parse(TEXT), Some(LeaseId(ID)));
    for other in
        [&TEXT[1..], &format!("0{TEXT}"), &TEXT.replacen('0', "+", 1), &TEXT.to_uppercase()]
    {
        assert_eq!(LeaseId::parse(other), None, "{other}");
    }
}

#[test]
fn a_log_shows_only_the_start_of_a_lease_id() {
    assert_eq!(format!("{:?}", LeaseId(ID)), "LeaseId(01234567..)");
}

#[test]
fn a_stored_id_begins_with_its_highest_byte() {
    let bytes = SeqDeserializer::<_, Error>::new(ID.to_be_bytes().into_iter());
    assert_eq!(be_bytes::deserialize(bytes), Ok(ID));
}
