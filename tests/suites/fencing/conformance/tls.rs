//! Certificate verification for both stores.

use std::path::Path;
use std::process::Command;

use leasehold_harness::certificate::{self, CERTIFICATE};
use leasehold_harness::postgres::Postgres;
use leasehold_harness::redis::Redis;
use tempfile::TempDir;

use super::{refused, run_json};

/// An authority that has signed nothing here.
fn stranger() -> (TempDir, String) {
    let home = TempDir::new().expect("a temporary directory can be made");
    certificate::make(home.path(), "IP:127.0.0.1");
    let file = text(&home.path().join(CERTIFICATE));
    (home, file)
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Every command must refuse the store's certificate.
#[track_caller]
fn distrusted(args: &[&str]) {
    for call in ["install", "status", "test"] {
        let (code, detail, exit) = refused(&[&[call], args].concat());
        assert_eq!((code.as_str(), exit), ("store_unavailable", Some(69)), "{args:?}: {detail}");
        assert!(detail.contains("certificate"), "{args:?}: {detail}");
        assert!(detail.contains("--ca-file"), "it names the way out: {detail}");
    }
}

/// A URL that reaches the server, although it has no loopback address.
fn as_remote(server: &Postgres) -> String {
    server.url().replace("127.0.0.1", "0.0.0.0")
}

const RACE: [&str; 4] = ["--rounds", "4", "--race", "paused-holder"];

#[test]
#[ignore = "needs PostgreSQL, openssl"]
fn a_database_is_the_one_that_its_authority_vouches_for() {
    let server = Postgres::start_with_tls("IP:127.0.0.1");
    let (authority, (_home, stranger)) = (text(&server.authority()), stranger());
    for mode in ["require", "verify-ca", "verify-full"] {
        let url = format!("{}?sslmode={mode}", server.url());
        let trusted = ["--postgres", &url, "--ca-file", &authority];
        let (installed, code) = run_json(&[&["install"], &trusted[..]].concat());
        assert_eq!(code, Some(0), "{mode}: {installed}");
        let (report, code) = run_json(&[&["test"], &trusted[..], &RACE].concat());
        assert_eq!(code, Some(0), "{mode}: {report}");
        distrusted(&["--postgres", &url, "--ca-file", &stranger]);
        distrusted(&["--postgres", &url]);
    }
    // An authority that was named counts with `prefer` as well.
    distrusted(&["--postgres", &server.url(), "--ca-file", &stranger]);
    let plain = format!("{}?sslmode=disable", server.url());
    let (_, detail, _) = refused(&["status", "--postgres", &plain]);
    assert!(detail.contains("28000"), "this server takes nothing but TLS: {detail}");
}

#[test]
#[ignore = "needs PostgreSQL, Redis, openssl"]
fn a_certificate_for_another_name_is_no_proof() {
    let server = Postgres::start_with_tls("DNS:db.example");
    let authority = text(&server.authority());
    for mode in ["require", "verify-full"] {
        let url = format!("{}?sslmode={mode}", server.url());
        distrusted(&["--postgres", &url, "--ca-file", &authority]);
    }
    let server = Redis::builder().tls("DNS:db.example").start();
    distrusted(&["--redis", &server.tls_url(), "--ca-file", &text(&server.authority())]);
}

#[test]
#[ignore = "needs Redis, openssl"]
fn a_redis_is_the_one_that_its_authority_vouches_for() {
    let server = Redis::builder().tls("IP:127.0.0.1").start();
    let (authority, (_home, stranger)) = (text(&server.authority()), stranger());
    let url = server.tls_url();
    let trusted = ["--redis", &url, "--ca-file", &authority];
    let (installed, code) = run_json(&[&["install"], &trusted[..]].concat());
    assert_eq!(code, Some(0), "{installed}");
    let (report, code) = run_json(&[&["test"], &trusted[..], &RACE].concat());
    assert_eq!(code, Some(0), "{report}");
    distrusted(&["--redis", &url, "--ca-file", &stranger]);
    distrusted(&["--redis", &url]);
    let (code, detail, exit) =
        refused(&["status", "--redis", &server.url(), "--ca-file", &authority]);
    assert_eq!((code.as_str(), exit), ("usage", Some(64)), "{detail}");
}

#[test]
#[ignore = "needs PostgreSQL, Redis"]
fn a_store_that_does_not_speak_tls_is_not_spoken_to_without() {
    let server = Postgres::start();
    let url = format!("{}?sslmode=require", server.url());
    let (code, detail, exit) = refused(&["status", "--postgres", &url]);
    assert_eq!((code.as_str(), exit), ("store_unavailable", Some(69)), "{detail}");
    assert!(detail.contains("TLS"), "{detail}");
    let remote = as_remote(&server);
    let (_, detail, exit) = refused(&["install", "--postgres", &remote]);
    assert_eq!(exit, Some(69), "{detail}");
    assert!(detail.contains("--ca-file") && detail.contains("sslmode=prefer"), "{detail}");
    let chosen = format!("{remote}?sslmode=prefer");
    assert_eq!(run_json(&["install", "--postgres", &chosen]).1, Some(0));
    let server = Redis::start();
    let url = server.url().replace("redis://", "rediss://");
    let (code, detail, exit) = refused(&["status", "--redis", &url]);
    assert_eq!((code.as_str(), exit), ("store_unavailable", Some(69)), "{detail}");
}

#[track_caller]
fn shell(dir: &Path, script: &str) {
    let output =
        Command::new("sh").args(["-ec", script]).current_dir(dir).output().expect("a shell");
    assert!(output.status.success(), "{script}: {}", super::text(&output.stderr));
}

#[test]
#[ignore = "needs PostgreSQL, openssl"]
fn prefer_accepts_any_certificate() {
    let mut server = Postgres::start_with_tls("DNS:db.example");
    let data = server.authority().with_file_name("");
    let installs = |url: &str| assert_eq!(run_json(&["install", "--postgres", url]).1, Some(0));
    installs(&format!("{}?sslmode=prefer", server.url()));
    distrusted(&["--postgres", &as_remote(&server)]);
    let version_1 = "openssl req -new -newkey rsa:2048 -nodes -keyout key.pem -subj /CN=db -out csr
        openssl x509 -req -in csr -signkey key.pem -out certificate.pem";
    for change in [version_1, "echo \"ssl_max_protocol_version = 'TLSv1.2'\" >> postgresql.conf"] {
        server.kill9();
        shell(&data, change);
        server.restart();
        installs(&server.url());
    }
}

#[test]
#[ignore = "needs Redis, openssl"]
fn a_ca_file_in_another_form_is_read_or_named() {
    let server = Redis::builder().tls("IP:127.0.0.1").start();
    let ((home, _), url) = (stranger(), server.tls_url());
    std::fs::copy(server.authority(), home.path().join("ca")).expect("it can be copied");
    let [given, converted] = ["given", "converted.pem"].map(|name| text(&home.path().join(name)));
    let trusts = |file: &str| {
        assert_eq!(run_json(&["install", "--redis", &url, "--ca-file", file]).1, Some(0));
    };
    for (make, what) in [
        ("openssl x509 -in ca -outform DER", "in DER, not in PEM; convert it: "),
        ("iconv -t UTF-16 ca", "UTF-16; convert it: "),
        ("openssl crl2pkcs7 -nocrl -certfile ca", "PKCS #7 bundle; convert it: "),
        ("head -c 200 ca", "number 1 is cut off"),
        ("cat ca; sed 3d ca", "number 2 is damaged"),
        ("cat key.pem", "a private key"),
        ("true", "no certificate in the file"),
    ] {
        shell(home.path(), &format!("({make}) > given"));
        let (_, detail, exit) = refused(&["status", "--redis", &url, "--ca-file", &given]);
        assert!(exit == Some(64) && detail.contains(what), "{make}: {detail}");
        if let Some((_, command)) = detail.split_once("convert it: ") {
            shell(home.path(), command);
            trusts(&converted);
        }
    }
    for files in ["ca", "certificate.pem ca"] {
        let with_marks =
            format!(r"for f in {files}; do printf '\357\273\277'; cat $f; done > given");
        shell(home.path(), &with_marks);
        trusts(&given);
    }
}
