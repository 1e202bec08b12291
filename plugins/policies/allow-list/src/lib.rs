//! The built-in policy `allow-list`, which lets only the listed principals and clients take locks.
//!
//! A *principal* is an identity that a credential proves, and a *client id* is a name that the
//! client chooses freely.

use leasehold_policy::{
    Key, Load, Mode, Outcome, Policy, Problem, Request, Settings, matches_pattern,
};

const PRINCIPALS: Key = Key::texts("principals", "Patterns of authenticated identities.");
const CLIENTS: Key = Key::texts("clients", "Patterns of client ids, as in billing-*.");
const ALLOW_SHARED: Key = Key::flag("allow_shared", "Anyone may take a shared lock.");

struct AllowList;
leasehold_policy::export_policy!(AllowList);

impl Policy for AllowList {
    const KEYS: &[Key] = &[PRINCIPALS, CLIENTS, ALLOW_SHARED];

    fn check(settings: &Settings) -> Vec<Problem> {
        let lists = [PRINCIPALS, CLIENTS];
        if lists.iter().all(|key| settings.texts(key).is_empty()) {
            return vec![CLIENTS.problem("nobody is listed; set clients, principals or both")];
        }
        let valid = |name: &str| !name.is_empty() && name.trim() == name;
        lists.map(|key| settings.check_each(&key, "a name or a pattern", valid)).concat()
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        if request.mode == Mode::Shared && settings.flag(&ALLOW_SHARED) {
            return Outcome::allow();
        }
        // If both lists are set, both must match. Anybody can claim a listed client id, so that
        // must not make up for a wrong principal.
        let principals = settings.texts(&PRINCIPALS);
        if !principals.is_empty() && !principals.iter().any(|one| request.principal_matches(one)) {
            let reason = match request.principal.as_str() {
                "" => "anonymous requests are not allowed".into(),
                principal => format!("the principal {principal} is not on the list"),
            };
            return Outcome::deny("not_allowed", reason);
        }
        let (clients, client) = (settings.texts(&CLIENTS), &request.client_id);
        if !clients.is_empty() && !clients.iter().any(|one| matches_pattern(one, client)) {
            return Outcome::deny("not_allowed", format!("the client {client} is not on the list"));
        }
        Outcome::allow()
    }
}

#[test]
fn empty_lists_and_names_are_refused() {
    let case = leasehold_policy::testing::Case::default();
    assert!(case.check::<AllowList>()[0].starts_with("clients: nobody is listed"));
    assert_eq!(case.set("clients", "").set("principals", " a").check::<AllowList>().len(), 2);
}
