//! The domains in the file of `policy apply`, and `--check`.

use std::io::{self, Read as _};
use std::process::{Command, Output, Stdio};

use leasehold_harness::process::{client_of, text};
use leasehold_harness::{Server, Value, json, leasehold_bin};

use super::file::with_file;
use super::{closed_server, shell};
use crate::cli::{document, expect_exit, expect_ok};

const BINDING: &str = "[bindings.short]\npattern = 'pay/**'\npolicy = 'ttl-limits'\n";
const PAY: &str = "[domains.pay]\nqueue_max = 9\nhold_target_ms = '2.5s'\n";
const CHECK: &[&str] = &["--check"];
const CHECK_ALL: &[&str] = &["--check", "--prune"];

/// The settings of all domains, without their versions.
fn settings(server: &Server) -> Value {
    let mut all = server.client().list("domains", 100, "");
    for one in &mut all {
        one.as_object_mut().expect("an object").remove("version");
    }
    all.into()
}

/// Runs the commands with one credential.
struct User<'a> {
    server: &'a Server,
    secret: String,
}

impl<'a> User<'a> {
    fn admin(server: &'a Server) -> Self {
        Self { server, secret: server.admin().unwrap_or_default().to_owned() }
    }

    fn new(server: &'a Server, role: &str, scopes: &[&str]) -> Self {
        let wanted = json!({"role": role, "principal": role, "scopes": scopes});
        let made = server.client().post("/v1/credentials", &wanted).ok();
        Self { server, secret: made["secret"].as_str().expect("a secret").to_owned() }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = client_of(leasehold_bin(), self.server);
        command.env("LEASEHOLD_CREDENTIAL", &self.secret).args(args);
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the binary is there")
    }

    fn export(&self) -> String {
        let output = self.run(&["policy", "export"]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    }

    /// Expects the exit code `code` of `policy apply`, and returns all that it has printed.
    #[track_caller]
    fn apply(&self, file: &str, flags: &[&str], code: i32) -> String {
        let output = with_file(file, flags, |args| self.run(args));
        let said = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{file}\n{flags:?}: {said}");
        said
    }
}

#[test]
fn a_file_states_all_settings_of_the_domains_that_it_names() {
    let server = crate::server();
    let admin = User::admin(&server);
    shell(&server, "leasehold domains set other --queue-max 3");
    let other = json!({"domain": "other", "queue_max": 3});
    let file = format!("{PAY}share = 4\nstrict_latency = true\n[domains.default]\n");

    let said = admin.apply(&file, &["--dry-run"], 0);
    for part in ["create domain default\n", "pay\n  + hold_target_ms = 2500\n", "settings: other"] {
        assert!(said.contains(part), "{said}");
    }
    admin.apply(&file, CHECK, 2);
    assert_eq!(settings(&server), json!([other]));

    admin.apply(&file, &["--reason", "review 7"], 0);
    let pay = json!({
        "domain": "pay", "queue_max": 9, "hold_target_ms": 2_500, "share": 4, "strict_latency": true
    });
    assert_eq!(settings(&server), json!([{"domain": "default"}, other, pay]));
    assert_eq!(server.client().list("audit", 10, "")[0]["reason"], "review 7");
    admin.apply(&file, CHECK, 0);

    // A file without domains touches none.
    admin.apply(BINDING, &["--prune"], 0);
    assert_eq!(settings(&server), json!([{"domain": "default"}, other, pay]));

    admin.apply("[domains.pay]\nlong_waits = true", &[], 0);
    assert_eq!(settings(&server)[2], json!({"domain": "pay", "long_waits": true}));
    admin.apply("[domains.pay]\nlong_waits = true\nshare = 1\nhold_target_ms = 0", CHECK, 0);
}

#[test]
fn an_export_matches_its_cluster_and_configures_another() {
    let (server, other) = (crate::server(), crate::server());
    User::admin(&server).apply(BINDING, &[], 0);
    let commands = r#"
        leasehold domains set bare
        leasehold domains set 'ü.b "c"' --long-waits --strict-latency
        leasehold domains set pay --queue-max 9 --share 4 --hold-target 61001ms"#;
    shell(&server, commands);
    let exported = expect_ok(&server, &["policy", "export"]);
    assert!(exported.rfind("[domains.") < exported.find("[bindings."), "{exported}");
    User::admin(&server).apply(&exported, CHECK_ALL, 0);
    User::admin(&other).apply(&exported, &[], 0);
    assert_eq!(settings(&other), settings(&server));
    assert_eq!(document(&other, &["policy", "export"])["domains"]["pay"]["share"], 4);
}

#[test]
fn a_check_reports_each_difference_to_a_program() {
    let server = crate::server();
    let admin = User::admin(&server);
    let file = format!("{PAY}{BINDING}");
    admin.apply(&file, &[], 0);
    shell(&server, "leasehold policy enforce short; leasehold domains set pay --queue-max 1");

    let output = with_file(&file, &["--check", "--output", "json"], |args| admin.run(args));
    let parsed = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(parsed(&output.stderr)["code"], "differs");
    let mode = json!({"field": "mode", "from": "enforce", "to": "shadow"});
    let queue_max = json!({"field": "queue_max", "from": 1, "to": 9});
    let changes = json!([
        {"binding": "short", "action": "change", "differences": [mode]},
        {"domain": "pay", "action": "change", "differences": [queue_max]},
    ]);
    let expected = json!({"changes": changes, "kept": [], "kept_domains": [], "applied": false});
    assert_eq!(parsed(&output.stdout), expected);

    let (reader, closed) = io::pipe().expect("a pipe");
    drop(reader);
    let unread = with_file(&file, CHECK, |args| admin.command(args).stdout(closed).output());
    assert_eq!(unread.expect("the binary is there").status.code(), Some(2));
}

#[test]
fn a_viewer_checks_what_its_scope_covers() {
    let (server, _secrets) = closed_server();
    let admin = User::admin(&server);
    let own = format!("{PAY}{BINDING}");
    let foreign = BINDING.replace("short", "hr").replace("pay/", "hr/");
    admin.apply(&format!("{own}{foreign}[domains.hr]\n[domains.default]"), &[], 0);
    let (viewer, team) =
        (User::new(&server, "viewer", &[]), User::new(&server, "viewer", &["pay/"]));
    assert_eq!(viewer.export(), admin.export());
    viewer.apply(&admin.export(), CHECK_ALL, 0);
    team.apply(&team.export(), CHECK_ALL, 0);
    team.apply(&own, CHECK_ALL, 0);

    for (hidden, name) in
        [("[domains.hr]", "`hr`"), ("[domains.default]", "`default`"), (&foreign, "`hr`")]
    {
        let said = team.apply(hidden, CHECK, 1);
        assert!(said.contains("forbidden") && said.contains(name), "{said}");
    }
    for (file, flags, difference) in [
        (own.replace("= 9", "= 8"), CHECK, "change domain pay"),
        (own.replace("pay/**", "pay/a/**"), CHECK, "change short"),
        (own.replace("short", "new"), CHECK, "create new"),
        (format!("{PAY}[bindings]"), CHECK_ALL, "delete short"),
        (BINDING.to_owned(), CHECK_ALL, "keep their settings: pay"),
    ] {
        let said = team.apply(&file, flags, 2);
        assert!(said.contains(difference), "{said}");
    }
}

#[test]
fn an_operator_applies_only_a_file_that_changes_no_domain() {
    let (server, _secrets) = closed_server();
    User::admin(&server).apply(PAY, &[], 0);
    let operator = User::new(&server, "operator", &[]);
    let file = format!("{PAY}{BINDING}");
    let said = operator.apply(&file.replace("= 9", "= 8"), &[], 64);
    assert!(said.contains("permission to change the domain `pay`"), "{said}");
    server.client().get("/v1/bindings/short").problem(404, "not_found");

    operator.apply(&file, &[], 0);
    let exported = operator.export();
    assert!(exported.contains("short") && !exported.contains("domains"), "{exported}");

    User::admin(&server).apply(&BINDING.replace("short", "stray"), &[], 0);
    let said = operator.apply(&exported, CHECK_ALL, 0);
    assert!(said.contains("not checked") && said.contains("stray"), "{said}");
}

#[test]
fn a_wrong_domain_is_named_and_nothing_is_changed() {
    let server = crate::server();
    for (wrong, why) in [
        ("[domains.z]\nqueue_mx = 1", "line 8: unknown field `queue_mx`"),
        ("[domain.z]", "line 7: unknown field `domain`"),
        ("[domains.pay]", "line 7: duplicate key `pay`"),
        ("[domains.z]\nshare = 'big'", "line 8: invalid type: string \"big\""),
        ("[domains.z]\nshare = 1001", "line 7: domain `z`: `share` is 1001"),
        ("[domains.z]\nqueue_max = 0", "`queue_max` is 0"),
        ("[domains.z]\nqueue_max = 4294967296", "`queue_max` is 4294967296"),
        ("[domains.z]\nhold_target_ms = 49", "`hold_target_ms` is 49"),
        ("[domains.z]\nhold_target_ms = '2 weeks'", "line 8: `hold_target_ms`: `2 weeks`"),
        ("[domains.'z/']", "line 7: domain `z/`"),
        ("[domains.'']", "line 7: domain ``"),
    ] {
        for flags in [&[][..], CHECK] {
            let file = format!("{BINDING}{PAY}{wrong}");
            let said = with_file(file, flags, |args| expect_exit(&server, args, 64));
            assert!(said.contains(why), "{wrong}: {said}");
        }
    }
    let said = with_file(PAY, &["--prune"], |args| expect_exit(&server, args, 64));
    assert!(said.contains("write [bindings]"), "{said}");
    assert_eq!(expect_ok(&server, &["policy", "export"]), "[bindings]\n");
}

#[test]
fn a_concurrent_change_of_a_domain_stops_the_apply_and_is_kept() {
    let server = crate::server();
    let admin = User::admin(&server);
    // This diff does not fit in a pipe, so the command waits between its plan and its first change.
    let padding: String = (0..200).map(|n| format!("[domains.z{n:0500}]\n")).collect();
    let file = format!("{BINDING}{PAY}");
    let output = with_file(format!("{file}{padding}"), &[], |args| {
        let child = admin.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.expect("the binary is there");
        child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the diff begins");
        shell(&server, "leasehold domains set pay --queue-max 1");
        child.wait_with_output().expect("it is ours")
    });
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("stopped at the domain `pay`, with 1 of 202 changes made"), "{said}");
    assert_eq!(settings(&server), json!([{"domain": "pay", "queue_max": 1}]));

    assert!(admin.apply(&file, &[], 0).contains("Changes: 1."));
    admin.apply(&file, CHECK, 0);
}
