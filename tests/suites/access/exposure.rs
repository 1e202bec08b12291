//! A node is open to the network only by choice, and one directory of secrets closes it.

use std::os::unix::fs::PermissionsExt as _;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Server, ask, leasehold_bin};

use crate::{Files, HOUR_MS};

const REMEDIES: [&str; 4] =
    ["generate secrets DIR --host NAMES", "--secrets-dir", "--insecure", "LEASEHOLD_INSECURE=true"];
const TLS: &str = "--tls-cert tls/node.pem --tls-key tls/node.key";
/// `--check-config` binds no address, and these are reserved for examples.
const PEERS: &str = "--peers 1=192.0.2.1:7171,2=192.0.2.2:7171";

#[test]
fn a_node_beyond_loopback_needs_its_secrets_or_the_flag() {
    let files = Files::new();
    files.ok("generate secrets secrets");
    files.write("mixed", format!("{}\nnone", files.read("key")));
    let api = "--listen 0.0.0.0:7070";
    for (flags, cause) in [
        (api.to_owned(), "--listen: other machines can reach the API at 0.0.0.0:7070"),
        ("--listen 127.0.0.1:7070,[::]:7070".to_owned(), "needs --auth required and --tls-cert."),
        (format!("{api} --auth required"), "needs --tls-cert."),
        (format!("{api} {TLS}"), "needs --auth required."),
        (format!("{api} --secrets-dir secrets --auth transitional"), "needs --auth required."),
        (PEERS.to_owned(), "--peers: other machines can reach the peer port at 192.0.2.1:7171"),
        ("--peers 1=locks.example:7171".to_owned(), "peer port at locks.example:7171"),
        ("--peer-listen 192.0.2.1:7171".to_owned(), "--peer-listen: other machines"),
        (format!("{PEERS} --cluster-key-file mixed"), "without the line `none`"),
    ] {
        let check = format!("serve --check-config {flags}");
        files.fails(&check, 64, &[&REMEDIES[..], &[cause]].concat());
        files.ok(&format!("{check} --insecure"));
    }
}

#[test]
fn loopback_the_ops_listener_and_a_protected_node_need_no_flag() {
    let files = Files::new();
    files.ok("generate secrets secrets");
    for flags in [
        "--listen 127.0.0.2:7070,[::1]:7070,[::ffff:127.0.0.1]:7070".to_owned(),
        "--peers 1=localhost:7171,2=localhost:7172".to_owned(),
        "--ops-listen 0.0.0.0:7072".to_owned(),
        format!("{PEERS} --cluster-key-file key"),
        format!("--listen 0.0.0.0:7070 --auth required {TLS}"),
        format!("--listen 0.0.0.0:7070 {PEERS} --secrets-dir secrets"),
    ] {
        files.ok(&format!("serve --check-config {flags}"));
    }
}

#[test]
fn the_flag_turns_no_protection_off() {
    let files = Files::new();
    let node = files.node().env("LEASEHOLD_INSECURE", "true".as_ref()).start();
    node.client().bearing(None).acquire(&ask("a", "w", HOUR_MS)).problem(401, "unauthenticated");
    let check = format!("serve --check-config --insecure --auth required {PEERS}");
    files.fails(&check, 64, &["--cluster-key-file"]);
}

#[test]
fn one_directory_secures_a_node_and_lets_the_commands_in() {
    let files = Files::new();
    files.ok("generate secrets secrets --host locks.example");
    let node = Server::builder(leasehold_bin())
        .flag("--propose-delay-max-ms", HOUR_MS)
        .env("LEASEHOLD_SECRETS_DIR", &files.path("secrets"))
        .start();
    let server = format!("--server https://{}", node.addr());
    files.fails(&format!("whoami {server} --server-ca secrets/ca.pem"), 1, &["unauthenticated"]);
    let admin = format!("{server} --secrets-dir secrets");
    files.ok(&format!("acquire a {admin}"));

    // A credential that is named anywhere goes before the admin's.
    let create = "credential create --role viewer --principal reader";
    files.write("reader", files.ok(&format!("{create} {admin}")));
    let mut whoami = clean_command(leasehold_bin());
    whoami.arg("whoami").args(admin.split(' ')).current_dir(files.path(""));
    let output = whoami.env("LEASEHOLD_CREDENTIAL_FILE", "reader").output().expect("it runs");
    assert!(text(&output.stdout).contains("reader"), "{output:?}");

    // A job gets the directory only if `exec` has acted as the admin too.
    let create = "credential create --role client --principal job";
    files.write("job", files.ok(&format!("{create} {admin}")));
    for (flags, is_admin) in [(&[][..], true), (&["--credential-file", "job"], false)] {
        let mut exec = clean_command(leasehold_bin());
        exec.current_dir(files.path("")).env("LEASEHOLD_SECRETS_DIR", "secrets");
        exec.args(["exec", "-r", "b"]).args(server.split(' ')).args(flags);
        let output = exec.args(["--", "env"]).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(text(&output.stdout).contains("LEASEHOLD_SECRETS_DIR"), is_admin);
    }

    // The health check of the image has the node's variables, and speaks plain HTTP.
    let mut health = clean_command(leasehold_bin());
    health.arg("health").env("LEASEHOLD_LISTEN", node.addr().to_string());
    let output = health.env("LEASEHOLD_SECRETS_DIR", files.path("secrets")).output();
    let output = output.expect("it runs");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn a_command_keeps_the_secret_of_the_directory_from_a_server_without_tls() {
    let files = Files::new();
    files.ok("generate secrets secrets");
    files.write("admin", files.read("secrets/admin.secret"));
    let node = files.node().start();
    let whoami = format!("whoami --secrets-dir secrets --server {}", node.url());
    files.fails(&whoami, 1, &["unauthenticated"]);
    files.ok(&format!("{whoami} --credential-file admin"));
}

#[test]
fn the_directory_is_private_and_lacks_the_key_of_the_ca() {
    let files = Files::new();
    files.ok("generate secrets secrets/");
    let entries = std::fs::read_dir(files.path("secrets")).expect("it was made");
    let mut names: Vec<_> = entries.map(|entry| entry.expect("an entry").file_name()).collect();
    names.sort();
    assert_eq!(names, ["admin.secret", "ca.pem", "cluster.key", "node.key", "node.pem"]);
    for name in ["secrets", "secrets-ca.key", "secrets/admin.secret", "secrets/cluster.key"] {
        let mode = files.path(name).metadata().expect("it exists").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
}

#[test]
fn a_second_run_renews_only_the_certificate_and_needs_the_key_of_the_ca() {
    let files = Files::new();
    files.ok("generate secrets secrets --host first.example");
    let kept = || ["admin.secret", "cluster.key", "ca.pem"].map(|it| secret(&files, it));
    let (before, first) = (kept(), secret(&files, "node.pem"));
    let renewal = files.run(leasehold_bin(), "generate secrets secrets --host second.example");
    assert!(text(&renewal.stderr).contains("second.example, first.example"), "{renewal:?}");
    let second = secret(&files, "node.pem");
    assert!(kept() == before && second != first);

    // This is the copy on a node, where a new CA would lock every client out.
    std::fs::remove_file(files.path("secrets-ca.key")).expect("it was there");
    files.fails("generate secrets secrets", 64, &["secrets-ca.key", "is missing"]);
    assert!(kept() == before && secret(&files, "node.pem") == second);
}

fn secret(files: &Files, name: &str) -> String {
    files.read(&format!("secrets/{name}"))
}
