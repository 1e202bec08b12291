//! The certificate of the API, and those of clients.

use leasehold_client::Client;
use leasehold_client::wire::{Caller, Code};
use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Builder, Server, eventually, free_ports, leasehold_bin};

use crate::Files;
use crate::issuer::Issuer;

pub(crate) fn secured(files: &Files, builder: Builder) -> Builder {
    builder
        .flag("--tls-cert", files.flag("tls/node.pem"))
        .flag("--tls-key", files.flag("tls/node.key"))
}

pub(crate) fn url(server: &Server) -> String {
    format!("https://localhost:{}", server.addr().port())
}

#[test]
#[ignore = "needs curl, Python"]
fn curl_python_and_the_commands_accept_the_development_authority() {
    let files = Files::new();
    let server = secured(&files, Server::builder(leasehold_bin())).start();
    let url = url(&server);
    assert!(server.read_log().contains("listening on https://"));
    assert!(
        text(&files.run("curl", &format!("-sS --cacert tls/ca.pem {url}/v1/openapi.json")).stdout)
            .ends_with('}')
    );
    files.write(
        "strict.py",
        "import ssl, sys, urllib.request as r\nc = ssl.create_default_context(cafile='tls/ca.pem')\n\
         c.verify_flags |= ssl.VERIFY_X509_STRICT\nr.urlopen(sys.argv[1], context=c)",
    );
    let python = files.run("python3", &format!("strict.py {url}/livez"));
    assert!(python.status.success(), "{}", text(&python.stderr));
    files.ok(&format!("exec --server {url} --server-ca tls/ca.pem --resource a -- true"));

    files.fails(&format!("stats --server {url}"), 69, &["not trusted", "--server-ca"]);
    files.fails(&format!("stats --server {}", server.url()), 1, &["write https://"]);
    server.client().get("/readyz").ok();
    let plain = Server::builder(leasehold_bin()).start();
    files.fails(
        &format!("stats --server {} --server-ca tls/ca.pem", self::url(&plain)),
        69,
        &["write http://"],
    );
}

#[test]
#[ignore = "needs openssl"]
fn a_wrong_file_is_named_with_its_cure() {
    let files = Files::new();
    files.ok("generate certificates other");
    for line in [
        "x509 -in tls/node.pem -outform DER -out cert.der",
        "pkey -in tls/node.key -outform DER -out key.der",
        "pkey -in tls/node.key -aes128 -passout pass:x -out locked.key",
        "pkcs12 -export -in tls/node.pem -inkey tls/node.key -passout pass:x -out store.p12",
        "x509 -in tls/node.pem -signkey tls/node.key -days -1 -out old.pem",
    ] {
        assert!(files.run("openssl", line).status.success(), "{line}");
    }
    for (certificate, key, words) in [
        ("tls/node.pem", "other/node.key", ["other/node.key: this private key is", "tls/node.pem"]),
        (
            "cert.der",
            "tls/node.key",
            ["cert.der: the file is a certificate in DER", "openssl x509"],
        ),
        ("tls/node.pem", "key.der", ["key.der: the file is a key in DER", "openssl pkey"]),
        ("tls/node.pem", "locked.key", ["key with a password", "openssl pkey"]),
        ("store.p12", "store.p12", ["PKCS #12", "openssl pkcs12"]),
        ("old.pem", "tls/node.key", ["old.pem: the certificate has expired", "renew the"]),
        ("tls/node.key", "tls/node.pem", ["key but no certificate", "give the certificate"]),
    ] {
        files.fails(
            &format!("serve --check-config --tls-cert {certificate} --tls-key {key}"),
            64,
            &words,
        );
    }
    files.write(
        "both",
        format!("\u{feff}{}\n{}", files.read("tls/node.key"), files.read("tls/node.pem"))
            .replace('\n', "\r\n"),
    );
    files.ok("serve --check-config --tls-cert both");
}

#[test]
fn a_new_certificate_is_used_without_a_restart_and_a_bad_one_is_not() {
    let files = Files::new();
    files.ok("generate certificates next");
    let server = secured(&files, Server::builder(leasehold_bin())).start();
    let attention = |dir: &str| {
        files.run(
            leasehold_bin(),
            &format!("attention --server {} --server-ca {dir}/ca.pem", url(&server)),
        )
    };
    files.write("tls/node.pem", files.read("next/node.pem"));
    eventually("the old one stays, with a concern", || {
        text(&attention("tls").stdout).contains("is not the key")
    });
    files.write("tls/node.key", files.read("next/node.key"));
    eventually("the new one is shown", || {
        text(&attention("next").stdout).contains("Nothing needs attention")
    });
    eventually("it warns of the other CA", || server.read_log().contains("from another CA"));
}

#[test]
fn a_check_of_several_servers_names_one_that_it_does_not_trust() {
    let files = Files::new();
    let foreign = Files::new();
    let own_server = secured(&files, Server::builder(leasehold_bin())).start();
    let foreign_server = secured(&foreign, Server::builder(leasehold_bin())).start();
    let trusted = url(&own_server);
    let untrusted = url(&foreign_server);
    for command in ["attention", "cluster status"] {
        let line = format!("{command} --server {trusted},{untrusted} --server-ca tls/ca.pem");
        // On a busy machine, the cause may be a time-out instead.
        eventually(command, || {
            let output = files.run(leasehold_bin(), &line);
            assert!(!text(&output.stdout).contains("Nothing needs attention"), "{output:?}");
            let said = text(&output.stdout) + &text(&output.stderr);
            let names_it = said.contains(&format!("{untrusted} could not be checked"));
            let spares_the_other = !said.contains(&format!("{trusted} could not be checked"));
            output.status.success() && names_it && spares_the_other && said.contains("not trusted")
        });
    }
}

#[test]
fn a_reload_reports_lost_names_and_only_a_restart_drops_them_all() {
    let files = Files::new();
    // One file for both, so that the node never sees a key without its certificate.
    let install = |hosts: &str| {
        std::fs::remove_file(files.path("tls/node.pem")).expect("it is there");
        files.ok(&format!("generate certificates tls --host {hosts}"));
        files.write("both", [files.read("tls/node.key"), files.read("tls/node.pem")].join("\n"));
    };
    let attention = |server: &Server| {
        let line = format!("attention -o json --server {} --server-ca tls/ca.pem", url(server));
        text(&files.run(leasehold_bin(), &line).stdout)
    };
    install("a.example,b.example");
    let builder = Server::builder(leasehold_bin()).flag("--tls-cert", files.flag("both"));
    let mut server = builder.start();

    install("localhost");
    eventually("it is refused", || {
        attention(&server).contains("none of the names a.example, b.example,")
    });
    install("a.example");
    eventually("it is loaded", || attention(&server).contains("no longer covers b.example,"));
    assert!(!server.read_log().contains("from another CA"), "{}", server.read_log());
    install("moved.example");
    eventually("it is refused", || attention(&server).contains("none of the names a.example, so"));

    server.stop_and_restart();
    let said = attention(&server);
    assert!(said.contains("items") && !said.contains("certificate"), "{said}");
}

#[test]
fn a_node_that_joins_by_https_is_advised_only_flags_that_it_has() {
    let files = Files::new();
    let member = secured(&files, Server::builder(leasehold_bin())).start();
    let joiner = Server::builder(leasehold_bin())
        .flag("--node-id", 2)
        .flag("--peer-listen", free_ports(1)[0])
        .flag("--join", url(&member))
        .begin();
    eventually("it has asked", || joiner.read_log().contains("has not joined a cluster yet"));
    let log = joiner.read_log();
    assert!(log.contains("member's peer address") && !log.contains("--server-ca"), "{log}");
}

#[tokio::test]
async fn a_client_certificate_proves_a_credential_while_its_authority_is_trusted() {
    let files = Files::new();
    for line in ["tls --client worker.pay", "tls --client nobody", "other --client worker.pay"] {
        files.ok(&format!("generate certificates {line}"));
    }
    files.write("clients", files.read("tls/ca.pem"));
    let server =
        secured(&files, files.node()).flag("--tls-client-ca", files.flag("clients")).start();
    let at = format!("--server {} --server-ca tls/ca.pem", url(&server));
    files.ok(&format!(
        "credential create --role client --certificate-name worker.pay {at} --credential-file admin"
    ));
    let whoami =
        |stem: &str| format!("whoami {at} --client-cert {stem}.pem --client-key {stem}.key");
    assert!(files.ok(&whoami("tls/client-worker.pay")).starts_with("worker.pay: client"));
    files.fails(&whoami("tls/client-nobody"), 1, &["no credential is for `nobody`"]);
    assert!(!files.run(leasehold_bin(), &whoami("other/client-worker.pay")).status.success());
    files.fails(&format!("whoami {at}"), 1, &["needs a credential"]);

    let client = Client::builder().server(url(&server)).ca_file(files.path("tls/ca.pem"));
    let client = client.certificate(
        files.path("tls/client-worker.pay.pem"),
        files.path("tls/client-worker.pay.key"),
    );
    let client = client.build().expect("a client");
    client.get::<Caller>("/v1/whoami", &[]).await.expect("it is known");
    files.write("clients", files.read("other/ca.pem"));
    eventually("it is reloaded", || server.read_log().contains("reloaded"));
    let refused =
        client.get::<Caller>("/v1/whoami", &[]).await.expect_err("on its open connection too");
    assert_eq!(refused.code(), Some(Code::Unauthenticated), "{refused}");
    for end in ["pem", "key"] {
        files.write(
            &format!("tls/client-worker.pay.{end}"),
            files.read(&format!("other/client-worker.pay.{end}")),
        );
    }
    client.get::<Caller>("/v1/whoami", &[]).await.expect("it goes on with its new files");
}

#[test]
#[ignore = "needs curl"]
fn a_node_that_starts_speaks_tls_to_probes() {
    let files = Files::new();
    // It takes connections and never answers, so the node waits for its token floor.
    let storage = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let (at, fence) =
        (leasehold_harness::free_ports(1)[0], storage.local_addr().expect("an address"));
    let line = format!(
        "serve --listen {at} --tls-cert tls/node.pem --tls-key tls/node.key --token-floor auto --fence-url redis://{fence}"
    );
    let mut node = leasehold_harness::process::clean_command(leasehold_bin())
        .current_dir(files.0.path())
        .args(line.split(' '))
        .spawn()
        .expect("it runs");
    let _asked = storage.accept();
    let answer = files.run("curl", &format!("-sS --cacert tls/ca.pem https://{at}/readyz"));
    node.kill().and_then(|()| node.wait()).expect("it is ours");
    assert!(text(&answer.stdout).contains("its data to be read"), "{answer:?}");
}

#[test]
#[ignore = "needs curl, Prometheus"]
fn the_shipped_prometheus_configuration_scrapes_a_closed_node() {
    let (files, free) = (Files::new(), leasehold_harness::free_ports(2));
    let server = secured(&files, files.node()).flag("--ops-listen", free[1]).begin();
    assert_eq!(
        leasehold_harness::Client::new(free[1]).get("/metrics").status,
        200,
        "that port is open"
    );
    drop(server);
    let server = secured(&files, files.node()).start();
    let at = format!("--server {} --server-ca tls/ca.pem --credential-file admin", url(&server));
    files.write("prometheus.secret", files.ok(&format!("credential create --role viewer {at}")));
    files.write("ca.pem", files.read("tls/ca.pem"));
    let shipped = include_str!("../../../dashboards/prometheus/prometheus-secure.yml");
    files.write(
        "config.yml",
        shipped.replace("127.0.0.1:7071", &server.addr().to_string()).replace("15s", "100ms"),
    );
    let line =
        format!("--config.file=config.yml --web.listen-address={} --log.level=error", free[0]);
    let prometheus = clean_command("prometheus")
        // Debian's default is the directory of the system's own Prometheus.
        .arg("--storage.tsdb.path=metrics")
        .current_dir(files.0.path())
        .args(line.split(' '))
        .spawn();
    let mut prometheus = prometheus.expect("Prometheus is needed for this test");
    let query = format!(
        "-s http://{}/api/v1/query?query=leasehold_tls_certificate_expiry_timestamp_seconds",
        free[0]
    );
    let scraped = std::panic::catch_unwind(|| {
        leasehold_harness::within(crate::TIMEOUT, "it is scraped", || {
            text(&files.run("curl", &query).stdout).find("instance")
        })
    });
    prometheus.kill().and_then(|()| prometheus.wait()).expect("it is ours");
    assert!(scraped.is_ok());
}

#[test]
fn commands_use_their_own_proxy_variable_and_say_that_they_ignore_the_common_one() {
    let (files, proxy) = (Files::new(), Issuer::start());
    let closed = free_ports(1)[0];
    let stats_with = |variable: &str| {
        let mut command = clean_command(leasehold_bin());
        command.args(["stats", "--server"]).arg(format!("https://{closed}"));
        command.arg("--server-ca").arg(files.flag("tls/ca.pem")).env(variable, &proxy.url);
        text(&command.output().expect("it runs").stderr)
    };
    let said = stats_with("HTTPS_PROXY");
    assert!(said.contains("HTTPS_PROXY is ignored: set LEASEHOLD_SERVER_PROXY"), "{said}");
    assert!(!proxy.received().contains("CONNECT"));
    stats_with("LEASEHOLD_SERVER_PROXY");
    eventually("it asks for a tunnel", || proxy.received().contains(&format!("CONNECT {closed}")));
}
