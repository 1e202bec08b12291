//! Rules in CEL on the command line and in a file.

use leasehold_harness::process::text;
use leasehold_harness::{Server, Value, json, with};

use super::file::{apply, with_file};
use super::{denial, plain, shell, shell_blocks};
use crate::cli::{document, expect_exit, expect_ok, leasehold};

const MANUAL: &str = include_str!("../../../../docs/policies.md");
const MISSPELT: &str = "true && principl == 'a'";
const WITH_CARET: &str = "\n  true && principl == 'a'\n          ^\n";

/// One node serves all steps, because each node would compile the policy anew.
#[test]
fn a_rule_goes_from_one_line_on_a_new_node_into_a_file() {
    let server = crate::server();
    first_command_of_the_manual(&server);
    back_test(&server);
    mistakes(&server);
    export_and_apply(&server);
}

fn first_command_of_the_manual(server: &Server) {
    shell(server, shell_blocks(MANUAL).next().expect("a command"));
    let shown = expect_ok(server, &["policy", "show", "approval"]);
    let rule = "int(metadata.amount) <= 10000 || metadata.approver != principal";
    let listed = format!("\n  rule 1: {rule}\n  message: Needs a second person\n");
    assert!(shown.contains(&listed), "{shown}");
    expect_ok(server, &["policy", "enforce", "approval"]);

    let mut client = server.client();
    let pay =
        |metadata: Value| with(plain("refunds/1"), json!({"mode": "shared", "metadata": metadata}));
    client.acquire(&pay(json!({"amount": "10000"}))).token();
    client.acquire(&pay(json!({"amount": "50000", "approver": "bob"}))).token();
    assert_eq!(denial(&mut client, &pay(json!({"amount": "50000"}))), "rule_1_error");
    assert_eq!(denial(&mut client, &pay(json!({"amount": "abc"}))), "rule_1_error");
    // On an open node, the principal is empty.
    let alone = client.acquire(&pay(json!({"amount": "50000", "approver": ""})));
    assert_eq!(alone.problem(403, "policy_denied")["reason"], "Needs a second person");
}

fn back_test(server: &Server) {
    let args =
        ["policy", "backtest", "cel", "--binding", "approval", "--rule", "has(metadata.approver)"];
    let tested = document(server, &args);
    assert_eq!([&tested["after"]["allow"], &tested["after"]["deny"]], [2, 3]);
}

fn mistakes(server: &Server) {
    for (verb, name) in [("bind", "approval"), ("backtest", "cel"), ("check", "cel")] {
        let said =
            expect_exit(server, &["policy", verb, name, "--rule", "true", "--rule", MISSPELT], 64);
        assert!(said.contains("rule 2, line 1, column 9") && said.ends_with(WITH_CARET), "{said}");
    }
    // The command finds these flags by phrases in the error, so a rewording must fail here.
    for flag in ["--rule", "--message-expression", "--not-before", "--max-ttl"] {
        let args = ["policy", "bind", "approval", "--rule", "true", flag, MISSPELT];
        let said = expect_exit(server, &args, 64);
        assert!(said.contains(&format!("refuses the settings: {flag}: ")), "{said}");
    }
    let args = ["policy", "bind", "approval", "--rule", MISSPELT, "--output", "json"];
    let problem: Value = serde_json::from_str(&expect_exit(server, &args, 64)).expect("it is JSON");
    assert_eq!(problem["code"], "invalid_policy");
    let place = ["setting", "rule", "line", "column"].map(|key| &problem["problems"][0][key]);
    assert_eq!(json!(place), json!(["rules", 1, 1, 9]));

    let file = format!("[bindings.b]\npattern = 'a'\nrules = [{{ rule = \"{MISSPELT}\" }}]");
    let said = with_file(file, &[], |args| expect_exit(server, args, 64));
    assert!(said.contains("binding `b`") && said.ends_with(WITH_CARET), "{said}");
}

fn export_and_apply(server: &Server) {
    let exported = expect_ok(server, &["policy", "export"]);
    assert!(exported.contains("[[bindings.approval.rules]]\nrule = "), "{exported}");
    assert_eq!(apply(server, &exported, &["--prune"]), [""; 0]);

    expect_ok(server, &["policy", "bind", "approval", "--rule", "has(metadata.ticket)"]);
    let refusal = server.client().acquire(&plain("refunds/2")).problem(403, "policy_denied");
    assert_eq!(refusal["reason"], "failed rule: has(metadata.ticket)");

    let said = with_file(&exported, &[], |args| expect_ok(server, args));
    assert!(said.contains("+ rules.1.message = \"Needs a second person\""), "{said}");
    assert_eq!(expect_ok(server, &["policy", "export"]), exported);
}

#[test]
fn a_rule_is_tried_with_facts() {
    let command = r#"leasehold policy test cel --rule 'size(holding) == 0' --message 'One, please' \
        --request '{"resource":"a"}' --facts '{"holding":["b"]}'"#;
    let said = shell(&crate::server(), command);
    assert!(said.starts_with("deny (rule_1): One, please\n"), "{said}");
}

#[test]
fn a_regular_expression_among_the_patterns_is_named_once_and_still_accepted() {
    let server = crate::server();
    for command in ["check required-metadata", "bind b --pattern a --policy required-metadata"] {
        let line = format!("policy {command} --set patterns=ticket=OPS-[0-9]+");
        let output = leasehold(&server, &line.split(' ').collect::<Vec<_>>());
        let said = text(&output.stderr);
        assert!(output.status.success(), "{said}");
        assert_eq!(said.matches("`ticket=OPS-[0-9]+` looks like a regular").count(), 1, "{said}");
    }
}
