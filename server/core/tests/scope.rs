//! How a scope reads in a refusal.

use leasehold_core::Scope;

#[test]
fn a_scope_names_each_part_once_and_in_order() {
    let scope = Scope::of(["pay/", "jobs/nightly", "pay/"].map(String::from));
    assert_eq!(scope.to_string(), "`jobs/nightly`, `pay/`");
    assert_eq!(Scope::default().to_string(), "everything");
}
