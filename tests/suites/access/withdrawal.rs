//! What is taken away is gone, also for what is open already.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Server, ask, eventually, json, with};

use crate::tokens::{Key, claims, whoami};
use crate::{Credential, Files, HOUR_MS, open_page, sign_in, stream};

/// Takes the lock as the admin, and lets `bearer` wait for it. The thread gives the status.
fn wait(server: &Server, resource: &str, bearer: &str) -> (u64, std::thread::JoinHandle<u16>) {
    let token = server.client().acquire(&ask(resource, "holder", HOUR_MS)).token();
    let mut client = server.client().bearing(Some(bearer));
    let request = with(ask(resource, "waiter", HOUR_MS), json!({"wait_ms": 60_000}));
    let waiter = std::thread::spawn(move || client.acquire(&request).status);
    eventually("it waits", || {
        server.client().get(&format!("/v1/lock?resource={resource}")).ok()["queue_length"] == 1
    });
    (token, waiter)
}

#[test]
fn an_empty_key_set_ends_tokens_with_their_watches_waits_and_sessions() {
    let (files, key) = (Files::new(), Key::new("k"));
    files.write("keys", key.set().to_string());
    let cluster =
        files.nodes().flag("--jwt-issuer", "ci").flag("--jwt-keys", files.flag("keys")).start(3);
    let node = cluster.node(cluster.follower());
    Credential::new(node, &json!({"role": "client", "jwt_subject": "job"}));
    let token = key.sign(&claims("ci"));
    let session = sign_in(cluster.node(cluster.leader()), &token);
    let (status, events) = stream(node, "/v1/watch", &format!("Authorization: Bearer {token}"));
    assert_eq!((status, open_page(node, "locks", &session).status), (200, 200));
    let (_, waiter) = wait(node, "a", &token);

    files.write("keys", r#"{"keys": []}"#);
    assert_eq!(waiter.join().expect("an answer"), 401);
    events.for_each(drop);
    whoami(node, &token).problem(401, "unauthenticated");
    eventually("the session ends", || open_page(node, "locks", &session).status == 401);
}

#[test]
#[ignore = "needs curl"]
fn a_client_ca_takes_its_watches_waits_and_sessions_with_it() {
    let files = Files::new();
    files.ok("generate certificates old --client worker.pay");
    files.write("clients", format!("{}\n{}", files.read("tls/ca.pem"), files.read("old/ca.pem")));
    let server = crate::tls::secured(&files, files.node())
        .flag("--tls-client-ca", files.flag("clients"))
        .start();
    let url = crate::tls::url(&server);
    let admin = format!("--server {url} --server-ca tls/ca.pem --credential-file admin");
    files.ok(&format!("credential create --role client --certificate-name Worker.PAY {admin}"));
    files.ok(&format!("acquire a --ttl 1h {admin}"));
    let start = |rest: &str| {
        let line = format!("-sSiN -m 80 --cacert tls/ca.pem {url}{rest}");
        let mut command = clean_command("curl");
        command
            .current_dir(files.path(""))
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl")
    };
    let output =
        |child: std::process::Child| text(&child.wait_with_output().expect("it ends").stdout);
    let own = "--cert old/client-worker.pay.pem --key old/client-worker.pay.key";
    let signed_in = output(start(&format!("/v1/sign-in -XPOST {own}")));
    assert!(signed_in.contains("; Secure"), "{signed_in}");
    let cookie =
        signed_in.lines().find_map(|it| it.strip_prefix("set-cookie: ")?.split(';').next());
    let page = format!("/ui/locks -b {}", cookie.expect("a session"));
    assert!(output(start(&page)).starts_with("HTTP/1.1 200"));
    let mut watch = start(&format!("/v1/watch {own}"));
    let mut events = BufReader::new(watch.stdout.take().expect("a pipe")).lines();
    assert!(events.next().expect("a head").expect("text").contains("200"));
    let request = with(ask("a", "patient", HOUR_MS), json!({"wait_ms": 60_000}));
    let waiter = start(&format!("/v1/acquire-lock -d {request} {own}"));
    eventually("it waits", || files.ok(&format!("lock a {admin}")).contains("patient"));

    files.write("clients", files.read("tls/ca.pem"));
    assert!(output(waiter).starts_with("HTTP/1.1 401"));
    assert!(watch.wait().expect("it ends").success());
    assert!(output(start(&page)).starts_with("HTTP/1.1 401"));
}

#[test]
fn a_body_that_comes_after_the_revocation_is_refused() {
    let files = Files::new();
    let server = files.node().start();
    let worker = Credential::of(&server, "client", "worker", "");
    let body = ask("a", "w", HOUR_MS).to_string();
    let mut socket = TcpStream::connect(server.addr()).expect("it listens");
    let headers =
        format!("Authorization: Bearer {}\r\nContent-Length: {}", worker.secret, body.len());
    write!(socket, "POST /v1/acquire-lock HTTP/1.0\r\n{headers}\r\n\r\n").expect("sent");
    files.ok(&format!(
        "credential revoke --principal worker --server {} --credential-file admin",
        server.url()
    ));
    let mut answer = String::new();
    socket
        .write_all(body.as_bytes())
        .and_then(|()| socket.read_to_string(&mut answer))
        .expect("an answer");
    assert!(answer.contains(" 401 "), "{answer}");
}

#[test]
fn a_replacement_ends_only_what_it_no_longer_permits() {
    let files = Files::new();
    let server = files.node().start();
    let worker = Credential::of(&server, "client", "worker", "kept/ gone/");
    let (token, kept) = wait(&server, "kept/1", &worker.secret);
    let (_, gone) = wait(&server, "gone/1", &worker.secret);
    let (_, events) =
        stream(&server, "/v1/watch", &format!("Authorization: Bearer {}", worker.secret));

    let wanted = json!({"role": "client", "scopes": ["kept/"], "replace": worker.id});
    let other_proof = with(wanted.clone(), json!({"jwt_subject": "job"}));
    server.client().post("/v1/credentials", &other_proof).problem(409, "conflict");
    server
        .client()
        .post("/v1/credentials", &with(wanted.clone(), json!({"scopes": []})))
        .problem(400, "invalid_request");
    let new = Credential::new(&server, &wanted);
    assert_eq!((new.id, new.secret), (worker.id, String::new()));
    assert_eq!(gone.join().expect("an answer"), 403);
    events.for_each(drop);
    server.client().post("/v1/release-lock", &json!({"resource": "kept/1", "token": token})).ok();
    assert_eq!(kept.join().expect("an answer"), 200);
}

#[test]
fn a_replacement_keeps_what_it_does_not_name_or_refuses() {
    let files = Files::new();
    let server = files.node().start();
    let reader = json!({"role": "client", "scopes": ["a/", "b/"], "read_scopes": ["c/"]});
    let id = Credential::new(&server, &with(reader, json!({"expires_in_ms": HOUR_MS}))).id;
    let mut client = server.client();
    let end = client.get("/v1/credentials").ok()["items"][0]["expires_at"].clone();
    let narrower = json!({"role": "client", "scopes": ["a/"], "replace": id});
    let mut replace = |more| client.post("/v1/credentials", &with(narrower.clone(), more));

    let kept = replace(json!({"read_scopes": ["c/"]})).ok();
    assert!(end.is_string() && kept["expires_at"] == end, "{kept}");
    assert_eq!(kept["read_scopes"], json!(["c/"]));
    assert_eq!(replace(json!({})).problem(400, "invalid_request")["field"], "read_scopes");
    assert_eq!(replace(json!({"read_scopes": ["a/"]})).ok()["read_scopes"], json!([]));
    let extended = replace(json!({"expires_in_ms": 2 * HOUR_MS})).ok();
    assert!(extended["expires_at"].as_str() > end.as_str(), "{extended}");
}

#[test]
fn a_credential_near_its_end_needs_attention() {
    let files = Files::new();
    let server = files.node().start();
    let brief = Credential::new(&server, &json!({"role": "viewer", "expires_in_ms": 15_000}));
    eventually("it is named", || {
        server
            .client()
            .concern("credential_expires")
            .is_some_and(|it| it.to_string().contains(&brief.id))
    });
    let longer = json!({"role": "viewer", "replace": brief.id, "expires_in_ms": HOUR_MS});
    Credential::new(&server, &longer);
    eventually("it is settled", || server.client().concern("credential_expires").is_none());
}
