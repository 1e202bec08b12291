//! Ends the dashboard sessions of a credential or of a person.
//!
//! A session exists only as a signed cookie, so there is nothing to delete. Instead, the replicated
//! catalog has a number for each credential, which a sign-out raises. A cookie contains the number
//! from when its session began, and is refused once the number is higher.
//!
//! A *claim rule* is a credential that many people share through their JWTs. Under a rule the
//! number is kept per person, and is the time of the last sign-out, so that old entries can be
//! deleted.

use super::Writes;
use crate::Access;
use crate::caller::{Caller, quoted};
use crate::credentials::{Credentials, SIGN_OUT_KEYS, person_keys};
use leasehold_convert::ApiError;
use leasehold_core::Principal;
use leasehold_node::{CatalogAudit, Operator};
use leasehold_wire::api;
use std::time::Duration;

/// The limit on people in one list of sign-outs. That many fit into one value of the catalog.
const SIGN_OUTS_MAX: usize = 3_500;
/// A person's sign-out is kept for the longest lifetime of a session plus this margin. The margin
/// covers nodes whose clocks or settings differ, which would otherwise accept an old cookie again.
const SIGN_OUT_MARGIN_MS: u64 = 86_400_000;
/// The shortest time between two sign-outs at this node. Each one locks the catalog, so a viewer
/// who signs out in a loop could otherwise block the changes of an admin.
const SIGN_OUT_PAUSE: Duration = Duration::from_millis(100);

impl Access {
    /// Ends all sessions of the caller, so that a copy of its cookie stops working too.
    pub async fn sign_out(&self, caller: &Caller) -> Result<(), ApiError> {
        let id = self.own_credential(caller)?;
        let mut next = self.next_sign_out.lock().await;
        tokio::time::sleep_until(*next).await;
        *next = tokio::time::Instant::now() + SIGN_OUT_PAUSE;
        let changed = self.change(caller, None, |all| {
            if all.is_rule(id) {
                return self.sign_out_person(all, &caller.principal);
            }
            let count = all.sign_outs(caller).saturating_add(1).to_string();
            Ok(vec![(format!("{SIGN_OUT_KEYS}{id}"), Some(count.into_bytes()))])
        });
        changed.await.map(drop)
    }

    /// Ends the sessions of the person whose principal is `name`, and who signs in under a claim
    /// rule. Returns the revision of the change.
    pub async fn end_sessions(
        &self,
        caller: &Caller,
        name: &str,
        operator: Operator,
    ) -> Result<u64, ApiError> {
        let audit =
            CatalogAudit { operator, action: "sign_out_of_credential".into(), target: name.into() };
        let changed = self.change(caller, Some(audit), |all| {
            let of_rules = name.split_once(':').map(|(issuer, _)| format!("{issuer}:*"));
            let has_rule =
                all.by_id.values().any(|(it, _)| Some(&it.principal) == of_rules.as_ref());
            if has_rule && let Ok(principal) = Principal::parse(name) {
                return self.sign_out_person(all, &principal);
            }
            let detail = format!(
                "no claim rule matches the principal {}: write it as in the audit log, like \
                 `sso:lead@example.com`",
                quoted(name)
            );
            Err(api::Problem::new(404, api::Code::NotFound, detail).into())
        });
        let (revision, _) = changed.await?;
        Ok(revision)
    }

    /// Returns the write that records a person's sign-out, and deletes the expired entries of the
    /// same list.
    fn sign_out_person(
        &self,
        all: &Credentials,
        principal: &Principal,
    ) -> Result<Writes, ApiError> {
        let (list, person) = person_keys(principal);
        let now = crate::tls::now_ms();
        let kept_ms =
            SIGN_OUT_MARGIN_MS.saturating_add(self.settings.session_max.as_millis() as u64);
        let mut people = all.sign_outs_of_people.get(&list).cloned().unwrap_or_default();
        people.retain(|_, at| at.saturating_add(kept_ms) > now);
        let at = people.entry(person).or_default();
        // The number must rise even if the clock has not, or a session would survive the sign-out.
        *at = now.max(at.saturating_add(1));
        if people.len() > SIGN_OUTS_MAX {
            let detail = "the limit on recorded sign-outs is reached: to end the user's sessions, \
            revoke the claim rule (the credential) that lets the user sign in";
            return Err(api::Problem::new(409, api::Code::Conflict, detail).into());
        }
        Ok(vec![(format!("{SIGN_OUT_KEYS}{list}"), serde_json::to_vec(&people).ok())])
    }
}
