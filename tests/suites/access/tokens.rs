//! JSON web tokens of an issuer that the test plays.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use leasehold_harness::process::text;
use leasehold_harness::{Response, Server, Value, ask, eventually, json, with, within};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};

use crate::{Credential, Files, HOUR_MS, TIMEOUT};

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encode(header.to_string()), encode(claims.to_string()))
}

pub(crate) struct Key(&'static str, EcdsaKeyPair);

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).expect("a key");
        Self(
            id,
            EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &SystemRandom::new())
                .expect("a key"),
        )
    }

    pub(crate) fn set(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        json!({"keys": [{"kty": "future"}, {"kid": self.0, "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y)}]})
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        let text = unsigned(&json!({"alg": "ES256", "kid": self.0}), claims);
        format!(
            "{text}.{}",
            encode(self.1.sign(&SystemRandom::new(), text.as_bytes()).expect("signed"))
        )
    }
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
}

pub(crate) fn claims(issuer: &str) -> Value {
    json!({"iss": issuer, "aud": ["other", "leasehold"], "sub": "job", "exp": now() + 3_600})
}

/// Asks again while the node fetches keys.
pub(crate) fn whoami(server: &Server, token: &str) -> Response {
    within(TIMEOUT, "the keys are there", || {
        Some(server.client().bearing(Some(token)).get("/v1/whoami")).filter(|it| it.status != 503)
    })
}

#[test]
fn only_a_token_of_the_issuer_for_us_and_of_now_counts() {
    let (files, key) = (Files::new(), Key::new("k"));
    files.write("keys", key.set().to_string());
    let server =
        files.node().flag("--jwt-issuer", "ci").flag("--jwt-keys", files.flag("keys")).start();
    let credential = Credential::new(
        &server,
        &json!({"role": "client", "scopes": ["jobs/"], "jwt_subject": "job"}),
    );
    let (good, signed) = (claims("ci"), key.sign(&claims("ci")));
    assert_eq!(whoami(&server, &signed).ok()["principal"], "job");
    server.client().bearing(Some(&signed)).acquire(&ask("jobs/1", "w", HOUR_MS)).ok();

    let changed = |more| key.sign(&with(good.clone(), more));
    let without = |claim| {
        let mut claims = good.clone();
        claims.as_object_mut().expect("an object").remove(claim);
        key.sign(&claims)
    };
    let hmac = unsigned(&json!({"alg": "HS256", "kid": "k"}), &good);
    let secret = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.1.public_key().as_ref());
    let hmac = format!("{hmac}.{}", encode(ring::hmac::sign(&secret, hmac.as_bytes())));
    for (token, words) in [
        (unsigned(&json!({"alg": "none"}), &good) + ".", "RS256 or ES256"),
        (unsigned(&json!({"alg": "ES256"}), &good) + ".", "no key of --jwt-issuer"),
        (hmac, "no key of --jwt-issuer"),
        (Key::new("k").sign(&good), "no key of --jwt-issuer"),
        (changed(json!({"iss": "evil"})), "`iss` claim is `evil`, but --jwt-issuer is `ci`"),
        (
            changed(json!({"aud": "vault"})),
            "`aud` claim is `vault`, but --jwt-audience is `leasehold`",
        ),
        (changed(json!({"exp": now() - 1})), "expired"),
        (changed(json!({"exp": now() - 999})), "expired"),
        (changed(json!({"nbf": now() + 999})), "not valid yet"),
        (changed(json!({"sub": "other"})), "no credential is for `other`"),
        (without("aud"), "needs the claims"),
        (without("iss"), "needs the claims"),
        (without("exp"), "needs the claims"),
    ] {
        let problem = whoami(&server, &token).problem(401, "unauthenticated");
        assert!(problem["detail"].to_string().contains(words), "{words}: {problem}");
    }
    let brief = changed(json!({"exp": now() + 2}));
    eventually("a token that was verified expires too", || whoami(&server, &brief).status == 401);
    credential.revoke(&server);
    whoami(&server, &signed).problem(401, "unauthenticated");
}

#[test]
#[ignore = "needs openssl"]
fn an_rsa_key_of_openssl_signs_tokens() {
    let files = Files::new();
    files.run("openssl", "genrsa -out rsa 2048");
    let modulus = text(&files.run("openssl", "rsa -in rsa -noout -modulus").stdout);
    let digits = modulus.trim().trim_start_matches("Modulus=");
    let n: Vec<_> = (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hex"))
        .collect();
    files.write("keys", json!({"keys": [{"kty": "RSA", "n": encode(n), "e": "AQAB"}]}).to_string());
    files.write("text", unsigned(&json!({"alg": "RS256"}), &claims("ci")));
    let token = format!(
        "{}.{}",
        files.read("text"),
        encode(files.run("openssl", "dgst -sha256 -sign rsa text").stdout)
    );
    let server =
        files.node().flag("--jwt-issuer", "ci").flag("--jwt-keys", files.flag("keys")).start();
    Credential::new(&server, &json!({"role": "viewer", "jwt_subject": "job"}));
    whoami(&server, &token).ok();
    files.fails(
        "serve --check-config --auth required --jwt-issuer http://ci.example",
        64,
        &["not an https URL"],
    );
    files.fails(
        "serve --check-config --auth required --jwt-issuer ci --jwt-keys rsa",
        64,
        &["rsa: this is not a JWKS"],
    );
}

#[test]
fn the_keys_are_discovered_follow_a_rotation_and_outlast_the_issuer() {
    let (files, [old, new]) = (Files::new(), ["old", "new"].map(Key::new));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let issuer = format!("http://{}", listener.local_addr().expect("an address"));
    let (keys, discovery) = (
        Arc::new(Mutex::new(Some(old.set()))),
        json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}),
    );
    let served = Arc::clone(&keys);
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let head: Vec<_> = BufReader::new(&socket)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            let Some(keys) = served.lock().expect("no panic").clone() else { continue };
            let body = if head[0].contains("/keys") { keys } else { discovery.clone() };
            let status =
                if head.iter().any(|it| it.ends_with("Bearer sesame")) { 200 } else { 403 };
            let _ = write!(socket, "HTTP/1.0 {status} X\r\n\r\n{body}");
        }
    });
    files.write("bearer", "sesame\n");
    let server = files
        .node()
        .flag("--jwt-issuer", &issuer)
        .flag("--jwt-bearer-file", files.flag("bearer"))
        .start();
    Credential::new(&server, &json!({"role": "viewer", "jwt_subject": "job"}));
    let [before, after] = [&old, &new].map(|key| key.sign(&claims(&issuer)));
    whoami(&server, &before).ok();

    *keys.lock().expect("no panic") = Some(new.set());
    eventually("the new key is fetched", || whoami(&server, &after).status == 200);
    whoami(&server, &before).problem(401, "unauthenticated");

    *keys.lock().expect("no panic") = None;
    eventually("the node says so", || {
        whoami(&server, &before).status == 401
            && server.client().concern("issuer_unreachable").is_some()
    });
    whoami(&server, &new.sign(&claims(&issuer))).ok();
}
