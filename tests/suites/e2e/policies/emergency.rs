//! A bad rule: the controls wait for no compilation, and afterwards one can see whom the rule has hit.

use std::fs;
use std::process::Command;
use std::time::Duration;

use leasehold_harness::process::text;
use leasehold_harness::{Server, ask, enforced, json, padded_guest, within};
use tempfile::TempDir;

use super::{TTL_MS, caller, closed_server, denial, plain};
use crate::cli::expect_ok;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The node's only child.
fn compiler_of(server: &Server) -> Option<String> {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).ok()?.flatten();
    let mut lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    lists.find_map(|list| Some(list.split_whitespace().next()?.to_owned()))
}

fn signal(name: &str, pid: &str) {
    let sent = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(sent.expect("a shell").success(), "the compiler has ended too early");
}

#[test]
fn the_controls_work_while_a_large_policy_compiles_and_a_restart_does_not_compile_it() {
    let cache = TempDir::new().expect("a directory");
    let (mut server, _secrets) = closed_server();
    server.set_env("LEASEHOLD_LARGE_POLICIES", "true");
    server.set_flag("--policy-cache-dir", cache.path().display());
    server.stop_and_restart();
    let mut admin = server.client();
    let wanted = json!({"role": "admin", "principal": "leaked", "scopes": []});
    let leaked = admin.post("/v1/credentials", &wanted).ok();

    let mut uploader = server.client().bearing(leaked["secret"].as_str());
    let upload = std::thread::spawn(move || uploader.upload("big", &padded_guest("cel", 1 << 20)));
    let compiler = within(TIMEOUT, "the compiler starts", || compiler_of(&server));
    signal("STOP", &compiler);

    admin.enforce("freeze", "hours", "pay/**", json!({"maintenance": ["00:00-24:00"]}));
    assert_eq!(denial(&mut admin, &plain("pay/1")), "maintenance");
    admin.bind("freeze", &enforced("ttl-limits", "pay/**", json!({}))).ok();
    admin.roll_back("freeze").ok();
    admin.call("DELETE", "/v1/bindings/freeze", &[("If-Match", "\"3\"")], b"").ok();
    let id = leaked["id"].as_str().expect("an id");
    admin.call("DELETE", &format!("/v1/credentials/{id}"), &[], b"").ok();
    assert!(!upload.is_finished());

    signal("CONT", &compiler);
    upload.join().expect("it does not panic").problem(401, "unauthenticated");
    admin.upload("big", &padded_guest("cel", 1 << 20)).ok();
    admin.enforce("big", "big", "pay/**", json!({"rules": ["false"]}));
    server.stop_and_restart();
    assert_eq!(denial(&mut server.client(), &plain("pay/1")), "rule_1");
    let metrics = text(&server.client().get("/metrics").body);
    assert!(metrics.contains("\nleasehold_policy_cache_hits_total 1\n"), "{metrics}");
}

#[test]
fn a_rollback_leaves_a_record_of_whom_the_bad_rule_refused() {
    let (server, _secrets) = closed_server();
    let mut admin = server.client();
    let wanted = json!({"role": "viewer", "principal": "team", "scopes": ["pay/"]});
    let team = admin.post("/v1/credentials", &wanted).ok();
    let mut team = server.client().bearing(team["secret"].as_str());
    admin.enforce("gate", "ttl-limits", "pay/**", json!({}));
    admin.enforce("gate", "required-metadata", "**", json!({}));
    let mut worker = caller(&server, "billing", &[]);
    for _ in 0..30 {
        denial(&mut worker, &ask("other/ledger", "nightly-export", TTL_MS));
    }
    admin.roll_back("gate").ok();
    admin.bind("gate", &json!({"policy": "ttl-limits", "pattern": "pay/**", "mode": "off"})).ok();

    let earlier = &admin.get("/v1/bindings/gate").ok()["earlier_activity"];
    assert_eq!((&earlier["revision"], &earlier["refused"][0]["count"]), (&json!(2), &json!(30)));
    let shown = super::shell(&server, "leasehold policy show gate");
    assert!(shown.contains("Revision 2 refused:") && shown.contains("nightly-export"), "{shown}");
    let page = text(&admin.get("/ui/binding?name=gate").body);
    assert!(page.contains("Whom revision 2 refused") && page.contains("nightly-export"), "{page}");
    let of_team = team.get("/v1/bindings/gate").ok();
    assert!(!of_team.to_string().contains("other/ledger"), "{of_team}");

    let recent = |binding: &str| {
        let refusals = server.client().get(&format!("/v1/refusals?binding={binding}")).ok();
        refusals["recent"].as_array().expect("a list").len()
    };
    assert!(recent("gate") > 0 && recent("other") == 0);
    let log = within(TIMEOUT, "a denial is logged", || {
        Some(server.read_log()).filter(|log| log.contains("a policy denied a request"))
    });
    let lines: Vec<_> = log.lines().filter(|it| it.contains("a policy denied a request")).collect();
    assert!(lines.len() < 30, "{log}");
    for part in ["gate", "billing", "nightly-export", "other/ledger", "missing_metadata"] {
        assert!(lines[0].contains(part), "{}", lines[0]);
    }
}

#[test]
fn a_built_in_policy_of_an_earlier_release_is_named_with_the_way_to_the_new_one() {
    const NOTICE: &str = "ttl-limits@1 is older than this release";
    let server = crate::server();
    let mut client = server.client();
    // Without a name, each gets the one that it declares.
    let earlier = padded_guest("ttl-limits", 1);
    let uploaded = client.call("POST", "/v1/policies", &[], &earlier).ok();
    assert_eq!(uploaded["name"], "ttl-limits");
    client.upload("hours", &earlier).ok();
    client.enforce("short", "ttl-limits", "pay/**", json!({}));

    let list = || expect_ok(&server, &["policy", "list"]);
    let refused = client.bind("short", &enforced("ttl-limits", "pay/**", json!({"new": 1})));
    let refused = refused.problem(422, "invalid_policy")["detail"].to_string();
    for said in [list(), refused, text(&client.get("/ui/policies").body)] {
        assert!(said.contains(NOTICE) && said.contains("policy push ttl-limits"), "{said}");
        assert!(!said.contains("policy push hours"), "{said}");
    }
    expect_ok(&server, &["policy", "push", "ttl-limits"]);
    assert!(list().contains("bind BINDING --policy ttl-limits@2"));
    expect_ok(&server, &["policy", "bind", "short", "--policy", "ttl-limits"]);
    assert!(!list().contains(NOTICE));
}
