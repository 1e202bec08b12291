//! Versions of a policy, and what bad uploads and bad bindings get.

use leasehold_harness::{enforced, enforced_by, guest, json, padded_guest, with};

use super::{guarded, plain, with_ticket};

const GUEST: &str = "required-metadata";
/// A core module that imports the function `env.clock`.
const IMPORTS: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x0d\x01\x03env\x05clock\0\0";

#[test]
fn a_bad_upload_is_refused_with_its_reason_and_leaves_nothing() {
    let (server, mut client) = guarded(GUEST, json!({"keys": ["ticket"]}));
    let (whole, large) = (guest(GUEST), padded_guest(GUEST, 1 << 20));
    let size = large.len().to_string();
    let uploads: [(&[u8], &[&str]); 7] = [
        (b"", &[]),
        (b"(component)", &["not a WebAssembly binary"]),
        (&whole[..whole.len() / 2], &["invalid"]),
        (b"\0asm\x01\0\0\0", &["does not export the policy world"]),
        (b"\0asm\x0d\0\x01\0", &["exports"]),
        (IMPORTS, &["import", "clock"]),
        (&large, &["1048576", &size, "--large-policies"]),
    ];
    for (bytes, words) in uploads {
        let problem = server.client().upload("bad", bytes).problem(422, "invalid_policy");
        let detail = problem["detail"].as_str().expect("a text");
        assert!(words.iter().all(|word| detail.contains(word)), "{words:?}: {detail}");
        client.acquire(&plain("pay/x")).problem(403, "policy_denied");
    }
    server.client().upload("Bad%20Name", &whole).problem(400, "invalid_request");
    assert_eq!(server.client().post("/v1/policies/bad/versions", &json!({})).status, 415);
    client.get("/v1/policies/bad").problem(404, "not_found");
    let audit = client.list("audit", 100, "");
    let of_bad =
        audit.iter().filter(|it| it["target"].as_str().is_some_and(|it| it.starts_with("bad")));
    // The large one was refused by its head, unread.
    assert_eq!(of_bad.map(|it| it["result"].clone()).collect::<Vec<_>>(), ["refused"; 6]);
    client.upload("good", &padded_guest(GUEST, 1)).ok();
}

#[test]
fn a_binding_pins_its_version_and_a_bad_change_leaves_it_alone() {
    let (_server, mut client) = guarded(GUEST, json!({"keys": ["ticket"]}));
    assert_eq!(client.push(GUEST), 1, "the same bytes are the same version");
    assert_eq!(client.upload(GUEST, &padded_guest(GUEST, 1)).ok()["version"], 2);
    assert_eq!(client.acquire(&plain("pay/x")).problem(403, "policy_denied")["version"], "1");

    let version = |number: u64| format!("/v1/policies/{GUEST}/versions/{number}");
    client.call("DELETE", &version(1), &[], b"").problem(409, "conflict");
    client.call("DELETE", &version(2), &[], b"").ok();
    assert_eq!(client.upload(GUEST, &padded_guest(GUEST, 2)).ok()["version"], 3);

    let before = client.get("/v1/bindings/gate").ok();
    for (change, status, named) in [
        (json!({"policy": "nobody"}), 404, "nobody"),
        (json!({"version": 2}), 404, "2"),
        (json!({"pattern": "**/a/**"}), 400, "pattern"),
        (json!({"mode": "enforced"}), 400, "mode"),
        (json!({"settings": {"keys": 7}}), 422, "keys"),
        (json!({"settings": {"keys": ["ticket"], "kyes": []}}), 422, "kyes"),
    ] {
        let body = with(enforced(GUEST, "pay/**", json!({"keys": ["ticket"]})), change);
        let problem = client.bind("gate", &body).problem_of_any_kind();
        assert_eq!(problem["status"], status, "{problem}");
        assert!(problem["detail"].to_string().contains(named), "{problem}");
    }
    assert_eq!(client.get("/v1/bindings/gate").ok(), before);
    let grant = client.acquire(&with_ticket("pay/x")).ok();
    assert_eq!(grant["policies"], enforced_by(GUEST, 1, "allow"));
}
