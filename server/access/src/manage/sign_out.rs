//! Ends the sessions of a credential or of a person. Cookies are not stored, so the catalog records
//! the sign-outs, and a cookie from before one is void.

use super::Writes;
use crate::Access;
use crate::caller::{Caller, quoted};
use crate::credentials::{Credentials, SIGN_OUT_KEYS, person_keys};
use leasehold_convert::ApiError;
use leasehold_core::Principal;
use leasehold_node::{CatalogAudit, Operator};
use leasehold_wire::api;
use std::time::Duration;

/// As many as fit into one value of the catalog.
const SIGN_OUTS_MAX: usize = 3_500;
/// A sign-out is kept this much longer than any session, for nodes whose clocks or settings differ.
const SIGN_OUT_MARGIN_MS: u64 = 86_400_000;
/// Between two sign-outs, so that a viewer cannot keep the catalog from an admin.
const SIGN_OUT_PAUSE: Duration = Duration::from_millis(100);

impl Access {
    /// Ends all sessions of the caller, so a copy of its cookie is void too.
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

    /// Ends the sessions of the person with this principal. Returns the revision.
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
        *at = now.max(at.saturating_add(1));
        if people.len() > SIGN_OUTS_MAX {
            let detail = "the limit on recorded sign-outs is reached: to end the user's sessions, \
            revoke the claim rule (the credential) that lets the user sign in";
            return Err(api::Problem::new(409, api::Code::Conflict, detail).into());
        }
        Ok(vec![(format!("{SIGN_OUT_KEYS}{list}"), serde_json::to_vec(&people).ok())])
    }
}
