//! `exec` under a token that expires, with and without a command that fetches the next one.

use std::process::{Child, Stdio};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use leasehold_harness::process::{client_of, finish, first_line, text};
use leasehold_harness::{Server, ask, eventually, json, leasehold_bin};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};

use crate::{Credential, Files, HOUR_MS};

/// The seconds of a short token. `exec` must send its first request within them.
const SHORT: u64 = 4;

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
}

/// A node that takes the tokens of a CI system.
struct Ci {
    server: Server,
    files: Files,
    key: EcdsaKeyPair,
}

impl Ci {
    fn start() -> Self {
        let (files, random) = (Files::new(), SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).expect("a key");
        let key = EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).expect("a key");
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| URL_SAFE_NO_PAD.encode(part));
        let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
        files.write("keys", keys.to_string());
        let server =
            files.node().flag("--jwt-issuer", "ci").flag("--jwt-keys", files.flag("keys")).start();
        Credential::new(&server, &json!({"role": "client", "jwt_subject": "job"}));
        Self { server, files, key }
    }

    fn token(&self, exp: u64) -> String {
        let claims = json!({"iss": "ci", "aud": "leasehold", "sub": "job", "exp": exp});
        let parts = [json!({"alg": "ES256"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("signed");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// The job says `started`, and runs until its input closes.
    fn exec(&self, variable: &str, value: &str) -> Child {
        client_of(leasehold_bin(), &self.server)
            .current_dir(self.files.0.path())
            .env(variable, value)
            .args(["exec", "--resource", "r", "--ttl", "10m", "--"])
            .args(["sh", "-c", "touch ran; echo started >&2; cat"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it runs")
    }
}

#[test]
fn a_job_outlives_its_token_with_a_credential_command() {
    let ci = Ci::start();
    let exp = now() + SHORT;
    ci.files.write("token", ci.token(exp));
    ci.files.write("next", ci.token(exp + 3_600));
    let mut exec = ci.exec("LEASEHOLD_CREDENTIAL_COMMAND", "cat token; cp next token");
    assert_eq!(first_line(&mut exec), "started\n");
    eventually("the first token has expired", || now() >= exp);
    drop(exec.stdin.take());
    let output = finish(exec);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert!(ci.server.client().holders("r").is_empty(), "the second token released the lock");
}

#[test]
fn exec_warns_of_a_token_that_expires_before_it_starts_the_job() {
    let ci = Ci::start();
    let mut exec = ci.exec("LEASEHOLD_CREDENTIAL", &ci.token(now() + 300));
    drop(exec.stdin.take());
    let said = text(&finish(exec).stderr);
    assert!(said.contains("the credential expires in"), "{said}");
    assert!(said.ends_with("use --credential-command\nstarted\n"), "{said}");
}

#[test]
fn no_job_starts_after_its_token_ran_out_in_the_wait() {
    let ci = Ci::start();
    let mut admin = ci.server.client();
    admin.acquire(&ask("r", "other", HOUR_MS)).ok();
    let exp = now() + SHORT;
    let mut exec = ci.exec("LEASEHOLD_CREDENTIAL", &ci.token(exp));
    drop(exec.stdin.take());
    let output = finish(exec);
    assert_eq!(output.status.code(), Some(75), "{output:?}");
    assert!(text(&output.stderr).contains("expired"), "{output:?}");
    assert!(!ci.files.path("ran").exists());
}

#[test]
fn a_credential_command_runs_again_after_a_401_and_its_failure_is_named() {
    let files = Files::new();
    let server = files.node().start();
    files.write("secret", "revoked");
    let output = client_of(leasehold_bin(), &server)
        .current_dir(files.0.path())
        .args(["whoami", "--credential-command", "cat secret; cp admin secret"])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");

    let failing = format!("whoami --server {} --credential-command false", server.url());
    files.fails(&failing, 64, &["the credential command failed: it exited with status 1"]);
    files.fails(&format!("{failing} --credential-file admin"), 64, &["not both"]);
}
