//! A pipeline of `policy push` and `policy apply` that succeeds enforces what is in git.

use leasehold_harness::{Server, Value, guest, padded_guest};

use super::file::{apply, with_file};
use super::plain;
use crate::cli::{expect_exit, expect_ok};

const BINDINGS: &str = "[bindings.gate]\npattern = 'pay/**'\npolicy = 'rules'\nmode = 'enforce'";

fn ship(server: &Server, module: &[u8]) -> Value {
    let pushed = server.client().upload("rules", module).ok();
    apply(server, BINDINGS, &[]);
    pushed
}

#[test]
fn a_revert_takes_effect_and_an_export_gives_the_same_code_elsewhere() {
    let server = crate::server();
    let good = padded_guest("ttl-limits", 1);
    let bad = guest("required-metadata");
    ship(&server, &good);
    ship(&server, &bad);
    server.client().acquire(&plain("pay/x")).problem(403, "policy_denied");
    let reverted = ship(&server, &good);
    assert!(reverted["version"] == 1 && reverted["created"] == false, "{reverted}");
    server.client().acquire(&plain("pay/x")).token();

    let exported = expect_ok(&server, &["policy", "export"]);
    let other = crate::server();
    ship(&other, &bad);
    let refused = with_file(&exported, &[], |args| expect_exit(&other, args, 64));
    assert!(refused.contains("push that file first"), "{refused}");
    other.client().upload("rules", &good).ok();
    apply(&other, &exported, &[]);
    other.client().acquire(&plain("pay/x")).token();
}
