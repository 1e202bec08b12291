//! What releases store from 0.7.0 on keeps its effect: the counts of verdicts in the journal.
//!
//! `since_0_5_0` compares the answer of `/v1/verdicts` with `journal.json`.

use leasehold_harness::{WallClock, eventually};

use super::since_0_5_0::start_two_hours_after_recording;
use super::{client_as, directories_with, missing, read, read_json, stopped_on};

/// The verdicts that the release showed for some bindings, by route.
const VERDICTS: &str = "verdicts.json";

#[test]
#[ignore = "needs libfaketime"]
fn a_binding_keeps_the_counts_of_its_verdicts() {
    for dir in directories_with(VERDICTS) {
        let clock = WallClock::default();
        let mut server = stopped_on(&read(&dir));
        start_two_hours_after_recording(&mut server, &clock, &dir);
        let mut client = client_as("deputy", &server, &dir);
        let recorded = read_json(&dir.join(VERDICTS));
        for (route, expected) in recorded.as_object().expect("counts by route") {
            eventually("its policy runs", || client.get(route).ok()["activity"].is_object());
            let binding = client.get(route).ok();
            assert_eq!(missing(expected, &binding["activity"]["verdicts"], route), None);
        }
    }
}
