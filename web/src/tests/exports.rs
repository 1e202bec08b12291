//! What the downloads contain. `tests/suites/spreadsheets` opens the workbooks in LibreOffice.

use super::fake::{answer, get, problem, sample, url, visit};
use crate::message::find;
use crate::{Request, Response};
use leasehold_wire::api::{Code, Time};
use serde_json::{Value, json};
use std::io::{Cursor, read_to_string};

/// 2026-05-04 02:46 UTC, shortly before the fake's clock.
const MINUTE: u64 = 1_777_862_760_000;

/// The XML of a workbook's sheet.
fn sheet(workbook: &[u8]) -> String {
    let mut archive = zip::ZipArchive::new(Cursor::new(workbook)).expect("a zip file");
    read_to_string(archive.by_name("xl/worksheets/sheet1.xml").expect("a sheet")).expect("XML")
}

/// A grant from and to these milliseconds after `MINUTE`.
fn grant(token: u64, client_id: &str, (from, to): (u64, Option<u64>)) -> Value {
    json!({
        "resource": "inv/42", "token": token, "client_id": client_id, "principal": "p",
        "mode": "exclusive", "state": if to.is_some() { "ended" } else { "live" }, "policies": [],
        "asked_at": Time(MINUTE + from), "granted_at": Time(MINUTE + from),
        "ended_at": to.map(|to| Time(MINUTE + to)), "how": to.map(|_| "released"),
    })
}

/// An API that searches these grants by time.
fn history(grants: Vec<Value>) -> impl Fn(&Request) -> Response {
    move |call| {
        if call.path != "/v1/grants" {
            return sample(call, "a", 0);
        }
        let query = crate::input::decode(call.query.as_bytes()).expect("a query");
        let [from, to] = ["from", "to"].map(|key| find(&query, key).or(find(&query, "at")));
        let is_within = |grant: &&Value| {
            to.is_none_or(|to| grant["granted_at"].as_str() <= Some(to))
                && grant["ended_at"].as_str().is_none_or(|end| from <= Some(end))
        };
        answer(&json!({"items": grants.iter().filter(is_within).collect::<Vec<_>>()}))
    }
}

#[test]
fn the_page_and_both_exports_have_the_grants_of_the_whole_minute_or_second() {
    let grants = [
        ("alice", (0, Some(11_200))),
        ("bobby", (11_500, Some(36_000))),
        ("carol", (59_999, Some(60_500))),
        ("david", (67_000, Some(68_000))),
        ("emily", (120_000, None)),
    ];
    let api =
        history((1..).zip(grants).map(|(token, (name, at))| grant(token, name, at)).collect());
    for (at, until, expected) in [
        ("02:46", "", "alice bobby carol"),
        ("02:46:11", "", "alice bobby"),
        ("02:46:11.100", "", "alice"),
        ("02:46", "02:46", "alice bobby carol"),
        ("02:46", "02:47", "alice bobby carol david"),
        ("02:46", "02:46:11", "alice bobby"),
        ("02:46", "02:47:00.000", "alice bobby carol"),
    ] {
        let typed = url("history", &[("at", at), ("until", until)]);
        let page = visit(get(visit(get(typed), &api).header("location")), &api);
        let [csv, xlsx] = ["history.csv", "history.xlsx"].map(|it| visit(get(page.link(it)), &api));
        for text in [&page.body, &csv.body, &sheet(&xlsx.bytes)] {
            let found = grants.iter().map(|(name, _)| *name).filter(|name| text.contains(name));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{at} to {until}: {text}");
        }
    }
}

#[test]
fn the_headline_counts_the_grants_of_the_whole_minute_or_second() {
    let times = [(11_000, Some(36_000)), (39_500, Some(47_000)), (67_000, None)];
    let api = history((1..).zip(times).map(|(token, at)| grant(token, "alice", at)).collect());
    for (at, headline) in [
        ("02:45", "That time is before the first record"),
        ("02:46", "2 grants in that minute"),
        ("02:46:12", "alice"),
        ("02:46:38", "Nobody held"),
        ("02:46:39", "1 grant in that second"),
    ] {
        let typed = url("history", &[("resource", "inv/42"), ("at", at)]);
        let page = visit(get(visit(get(typed), &api).header("location")), &api).body;
        let (_, result) = page.split_once("id=\"grants\"").expect("the result");
        let (first, _) = result.split_once("</strong>").expect("a headline");
        assert!(first.contains(headline), "{at}: {first}");
    }
}

#[test]
fn a_grant_that_ends_during_the_export_has_one_row() {
    let listed = [(2, "stays", None), (1, "ends", None), (1, "ends", Some(5))];
    let api = history(listed.map(|(token, name, end)| grant(token, name, (0, end))).into());
    let file = visit(get("history.csv"), api).body;
    let rows: Vec<_> = file.lines().skip(1).collect();
    assert!(rows.len() == 2 && rows[1].contains("ends") && rows[1].contains("released"), "{file}");
}

#[test]
fn a_workbook_has_only_text_cells() {
    let mut odd = grant(u64::MAX, "007", (0, None));
    odd["resource"] = json!("=1+1");
    odd["principal"] = json!("shard_x1_a");
    odd["metadata"] = json!({"k": "a\0b"});
    let file = visit(get("history.xlsx"), history(vec![odd]));
    assert_eq!(file.header("content-disposition"), "attachment; filename=\"history.xlsx\"");
    let xml = sheet(&file.bytes);
    for text in ["18446744073709551615", "007", "=1+1", "shard_", "x1_a", r#"{"k":"a\u0000b"}"#] {
        assert!(xml.contains(&format!("<t>{text}</t>")), "{text}: {xml}");
    }
    assert!(!xml.contains("<v>") && !xml.contains("<f>"), "{xml}");
}

#[test]
fn a_text_that_fits_no_cell_is_marked_as_cut() {
    for long in ["a".repeat(40_000), "_x".repeat(500)] {
        let api = history(vec![grant(2, &long, (0, None)), grant(1, "next", (0, None))]);
        let xml = sheet(&visit(get("history.xlsx"), &api).bytes);
        assert!(xml.contains("[Cut short.") && xml.contains("<t>next</t>"), "{xml}");
        assert!(visit(get("history.csv"), &api).body.contains(&long));
    }
}

#[test]
fn a_failure_midway_gives_no_file() {
    for name in ["locks", "history", "audit"] {
        for ending in ["csv", "xlsx"] {
            let page = visit(get(format!("{name}.{ending}")), |call| {
                if call.query.contains("cursor=") {
                    return problem(503, Code::NoLeader);
                }
                let mut body: Value =
                    serde_json::from_slice(&sample(call, "a", 0).body).expect("JSON");
                body["next_cursor"] = json!("7");
                answer(&body)
            });
            assert_eq!((page.status, page.header("content-disposition")), (503, ""), "{name}");
        }
    }
}

#[test]
fn an_export_of_too_much_text_is_refused() {
    let api = history(vec![grant(1, &"a".repeat(16 << 20), (0, None))]);
    let page = visit(get("history.xlsx"), api);
    assert!(page.status == 422 && page.body.contains("16 MiB"), "{}", page.status);
}

#[test]
fn a_part_of_the_audit_says_so_in_its_name_and_its_last_row() {
    let file = visit(get("audit.xlsx"), |call| {
        let mut body: Value = serde_json::from_slice(&sample(call, "a", 0).body).expect("JSON");
        body["next_cursor"] = json!("7");
        answer(&body)
    });
    assert!(file.header("content-disposition").contains("incomplete-audit.xlsx"));
    assert!(sheet(&file.bytes).contains("Continued in audit.xlsx?cursor=7"));
}
