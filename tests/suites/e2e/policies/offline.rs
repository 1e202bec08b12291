//! `policy test` on the file of `policy apply` gives the verdicts of a node.

use std::fs;

use leasehold_harness::{Value, guest_path, json, with};
use tempfile::TempDir;

use super::file::{apply, with_file};
use super::plain;
use crate::cli::{document, expect_exit, expect_ok};

const BINDINGS: &str = r#"
[bindings.a-team]
pattern = "pay/**"
except = ["pay/test/**"]
order = 2
mode = "enforce"
rules = [{ rule = "metadata.?team.orValue('') != ''", message_expression = "'No team for ' + resource" }]

[bindings.b-ticket]
pattern = "pay/eu/**"
order = 1
mode = "enforce"
policy = "mine"
sha256 = "DIGEST"

[bindings.short]
pattern = "**"
mode = "enforce"
max_ttl = "duration('30s')"

[bindings.trial]
pattern = "jobs/**"
rules = [{ rule = "false" }]
"#;

fn case(resource: &str, metadata: Value, expect: Value) -> Value {
    let request = json!({"resource": resource, "ttl_ms": super::TTL_MS, "metadata": metadata});
    json!({"name": resource, "request": request, "expect": expect})
}

#[test]
fn cases_get_the_verdicts_of_a_node_and_a_pin_holds_in_both() {
    let server = crate::server();
    let dir = TempDir::new().expect("a directory");
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).expect("it is written");
        dir.path().join(name).display().to_string()
    };
    let wasm = guest_path("required-metadata").display().to_string();
    let digest = document(&server, &["policy", "push", "mine", &wasm])["sha256"].clone();
    expect_ok(&server, &["policy", "push", "mine", "ttl-limits"]);
    let bindings = BINDINGS.replace("DIGEST", &digest.as_str().expect("a text").to_uppercase());
    let capped = json!({"verdict": "adjust", "ttl_ms": 30_000, "binding": null});
    let cases = [
        case("pay/eu/1", json!({}), json!({"binding": "b-ticket", "code": "missing_metadata"})),
        case(
            "pay/eu/2",
            json!({"ticket": "7"}),
            json!({"binding": "a-team", "reason": "No team for pay/eu/2"}),
        ),
        case("pay/eu/3", json!({"ticket": "7", "team": "a"}), capped.clone()),
        case("pay/test/1", json!({}), capped.clone()),
        case("jobs/1", json!({}), capped),
    ];
    let file = write("policies.toml", &bindings);
    let case_file = write("cases.json", &json!(cases).to_string());
    let test = ["policy", "test", &file, "--cases", &case_file];
    let module = format!("--module=mine={wasm}");
    assert_eq!(document(&server, &[&test[..], &[&module]].concat())["passed"], 5);

    apply(&server, &bindings, &[]);
    for case in cases {
        let request = &case["request"];
        let expect = &case["expect"];
        let resource = request["resource"].as_str().expect("a name");
        let asked = with(plain(resource), json!({"metadata": request["metadata"]}));
        let answer = server.client().acquire(&asked);
        match &expect["binding"] {
            Value::Null => assert_eq!(answer.ok()["ttl_ms"], expect["ttl_ms"]),
            binding => assert_eq!(answer.problem(403, "policy_denied")["binding"], *binding),
        }
    }

    let job = ["policy", "test", &file, &module, "--request", r#"{"resource":"jobs/1"}"#];
    assert_eq!(document(&server, &job)["in_shadow"], json!(["trial"]));
    assert_eq!(document(&server, &[&job[..], &["--enforce"]].concat())["binding"], "trial");
    for (flags, said) in [
        (&[][..], "line 9: binding `b-ticket`: `mine` is not built in"),
        (&["--module=mine=hours"], "but the file of `mine` has"),
        (&["--module=nine=hours"], "no binding of the file has this policy"),
    ] {
        let refused = expect_exit(&server, &[&test[..], flags].concat(), 64);
        assert!(refused.contains(said), "{refused}");
    }
    for (pin, said) in [("0".repeat(64), "push that file first"), ("abc".into(), "64 digits")] {
        let wrong = BINDINGS.replace("DIGEST", &pin);
        let refused = with_file(wrong, &[], |args| expect_exit(&server, args, 64));
        assert!(refused.contains(said), "{refused}");
    }
}

#[test]
fn no_case_passes_for_a_wrong_reason() {
    let server = crate::server();
    let dir = TempDir::new().expect("a directory");
    let [file, cases] =
        ["policies.toml", "cases.json"].map(|name| dir.path().join(name).display().to_string());
    let bindings = r#"
[bindings]
typo = { pattern = "typo/**", mode = "enforce", rules = [{ rule = "metadata.tiket != ''" }] }
cap = { pattern = "cap/**", mode = "enforce", max_ttl = "duration('1h')" }
trial = { pattern = "trial/**", rules = [{ rule = "false" }] }
"#;
    fs::write(&file, bindings).expect("it is written");
    let all = [
        ("typo/1", json!({"verdict": "deny"})),
        ("typo/2", json!({"verdict": "deny", "code": "rule_1_error"})),
        ("cap/1", json!({"verdict": "adjust"})),
        ("cap/2", json!({"verdict": "allow"})),
        ("trial/1", json!({"verdict": "allow"})),
        ("tiral/1", json!({"verdict": "allow"})),
    ];
    let all = json!(all.map(|(resource, expect)| case(resource, json!({}), expect)));
    fs::write(&cases, all.to_string()).expect("it is written");
    let said =
        super::shell(&server, &format!("! leasehold policy test '{file}' --cases '{cases}'"));
    for part in [
        "FAILED  typo/1",
        "5 passed, 1 failed",
        "no binding matches",
        "the binding trial would refuse this",
    ] {
        assert!(said.contains(part), "{said}");
    }
    for wrong in ["// Cases\n[]", "- name: a", "{}"] {
        fs::write(&cases, wrong).expect("it is written");
        let refused = expect_exit(&server, &["policy", "test", &file, "--cases", &cases], 64);
        assert!(refused.contains("must be a JSON list"), "{refused}");
    }
}
