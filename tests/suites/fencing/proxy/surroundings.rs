//! Ordinary surroundings: Kubernetes, a client that speaks HTTP/1.0, and input without effect.

use super::scripted::Scripted;
use super::{begin_put, service, trusting};
use leasehold_harness::certificate::{self, CERTIFICATE};
use leasehold_harness::eventually;
use leasehold_harness::nginx::Nginx;
use leasehold_harness::process::signal;
use rustix::process::Signal;
use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

#[test]
fn sighup_does_not_end_the_proxy() {
    let (service, upstream) = (service(), Scripted::start());
    let proxy = trusting(&service, &upstream.url()).start();
    signal(proxy.pid(), Signal::HUP);
    eventually("it reloads", || proxy.log().contains("SIGHUP: reloading"));
    assert_eq!(proxy.ops("/livez").status, 200);
}

#[test]
fn the_data_is_private_unless_the_volume_is_shared_with_its_group() {
    let mode = |path: &Path| fs::metadata(path).expect("it exists").mode() & 0o777;
    let service = service();
    let upstreams = [Scripted::start(), Scripted::start()];
    let private = trusting(&service, &upstreams[0].url()).start();
    assert_eq!(mode(&private.data()), 0o700);
    assert_eq!(mode(&private.data().join("fence.redb")), 0o600);

    let mut shared = trusting(&service, &upstreams[1].url()).unstarted();
    fs::create_dir(shared.data()).expect("a directory");
    let umask_admits_group = mode(&shared.data()) & 0o040 != 0;
    fs::set_permissions(shared.data(), Permissions::from_mode(0o2770)).expect("it is ours");
    shared.start_again();
    let wanted = if umask_admits_group { 0o660 } else { 0o600 };
    assert_eq!(mode(&shared.data().join("fence.redb")), wanted);
}

#[test]
fn variables_of_kubernetes_are_ignored_and_a_misspelt_one_is_a_warning() {
    let (service, upstream) = (service(), Scripted::start());
    let mut builder = trusting(&service, &upstream.url()).flag("--log-format", "json");
    let address = upstream.url().replace("http", "tcp");
    for name in ["", "_FENCE", "_FENCE_PROXY", "_FENCE_PROXY_OPS", "_FENCE_PROXY_UPSTREAM"] {
        for (key, value) in [
            ("SERVICE_HOST", "127.0.0.1"),
            ("SERVICE_PORT", "7080"),
            ("SERVICE_PORT_HTTP", "7080"),
            ("PORT", &address),
            ("PORT_7080_TCP", &address),
            ("PORT_7080_TCP_ADDR", "127.0.0.1"),
            ("PORT_7080_TCP_PORT", "7080"),
            ("PORT_7080_TCP_PROTO", "tcp"),
        ] {
            builder = builder.variable(&format!("LEASEHOLD{name}_{key}"), value);
        }
    }
    let proxy = builder.variable("LEASEHOLD_FENCE_PROXY_WAIT_MAXX", "secret").start();
    eventually("it warns", || {
        proxy.log().contains(r#""variable":"LEASEHOLD_FENCE_PROXY_WAIT_MAXX""#)
    });
    let log = proxy.log();
    assert!(log.matches("LEASEHOLD_").count() == 1 && !log.contains("secret"), "{log}");
}

#[test]
fn a_client_with_http_1_0_can_tell_a_cut_answer_from_a_whole_one() {
    let (service, upstream) = (service(), Scripted::start());
    let proxy = trusting(&service, &upstream.url()).start();
    for connection in ["close", "keep-alive"] {
        for (end, outcome) in [("0\r\n\r\n", Ok(0)), ("", Err(ErrorKind::ConnectionReset))] {
            let mut client = TcpStream::connect(proxy.addr()).expect("it listens");
            client.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
            write!(client, "GET /a HTTP/1.0\r\nConnection: {connection}\r\n\r\n").expect("sent");
            let mut link = upstream.accept();
            link.request();
            link.send("HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n");
            link.send("4\r\nbody\r\n");
            let (mut got, mut byte) = (Vec::new(), [0]);
            while !got.ends_with(b"\r\n\r\nbody") {
                client.read_exact(&mut byte).expect("the body is streamed without chunks");
                got.extend(byte);
            }
            link.send(end);
            drop(link);
            assert_eq!(
                client.read(&mut byte).map_err(|error| error.kind()),
                outcome,
                "{connection}"
            );
        }
    }
}

#[test]
#[ignore = "needs nginx, openssl"]
fn a_setting_or_a_token_without_effect_is_a_warning() {
    let (service, nginx) = (service(), Nginx::start());
    let home = tempfile::tempdir().expect("a directory");
    certificate::make(home.path(), "IP:127.0.0.1");
    let proxy = trusting(&service, &nginx.url())
        .flag("--upstream-ca", &home.path().join(CERTIFICATE).display().to_string())
        .flag("--checks-max", "3")
        .flag("--protect", "/invoices/**")
        .start();
    for path in ["/invoices/1", "/invoice/1"] {
        assert_eq!(begin_put(&proxy, path, "a", 34).finish().status, 201);
    }
    for warning in ["--upstream-ca has no effect", "--checks-max has no effect", "\"/invoice/1\""] {
        eventually(warning, || proxy.log().contains(warning));
    }
    let log = proxy.log();
    assert!(!log.contains("/invoices/1") && !log.contains("--check-timeout"), "{log}");
}

#[test]
#[ignore = "needs nginx"]
fn the_refusal_of_a_stale_token_names_a_new_service() {
    let (service, nginx) = (service(), Nginx::start());
    let proxy = trusting(&service, &nginx.url()).start();
    assert_eq!(begin_put(&proxy, "/a", "a", 5000).finish().status, 201);
    let refusal = begin_put(&proxy, "/a", "a", 1).finish();
    let log = String::from_utf8_lossy(&refusal.body);
    assert!(refusal.status == 412 && log.contains("leasehold serve --token-floor N"), "{log}");
}
