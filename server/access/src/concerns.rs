//! Finds the *concerns* about access: the problems that `leasehold attention` and the dashboard
//! show to an operator, such as a file that could not be reloaded, or a credential or certificate
//! that is about to expire.

use crate::jwt::key_set::KeySet;
use crate::tls::now_ms;
use crate::{Access, AccessSettings};
use leasehold_wire::api::{AuthMode, Concern, Severity, Time};
use std::collections::BTreeMap;

/// A credential's expiry is reported in the last fifth of its lifetime, but at most this long in
/// advance. Four days cover a long weekend.
const EXPIRY_WARNING_MS: u64 = 4 * 86_400_000;

impl Access {
    /// Lists this node's current problems with access. It also updates the metric for the expiry of
    /// the node's certificate.
    pub fn concerns(&self) -> Vec<Concern<'static>> {
        let AccessSettings { tls, admin, cluster_keys, .. } = &self.settings;
        let failures = [
            tls.as_ref().and_then(|it| it.failure()),
            admin.as_ref().and_then(|it| it.failure()),
            cluster_keys.as_ref().and_then(|it| it.failure()),
        ];
        let mut all = Vec::new();
        for why in failures.into_iter().flatten() {
            let message = format!(
                "A changed certificate, key or credential file could not be loaded. The previous \
                 one stays in use only until the node stops. {why}."
            );
            all.push(warning("reload_failed", message));
        }
        all.extend(self.key_sets.iter().filter_map(KeySet::concern));
        if self.allows_anonymous() {
            let finding = "This node allows anonymous access: anyone who reaches it can acquire or \
                force-release any lock and change any policy.";
            let advice = "docs/security.md explains how to switch to `--auth required`.";
            all.push(warning("node_open", finding.to_owned()).advise(advice));
        }
        // The two differ if the cluster has recorded that it requires authentication, and this node
        // was started without `--auth required`.
        if self.settings.auth != self.mode() {
            let finding = format!("{}.", AccessSettings::OVERRIDDEN);
            let advice = format!("{}.", AccessSettings::OVERRIDDEN_ADVICE);
            all.push(warning("auth_overridden", finding).advise(&advice));
        }
        if self.mode() != AuthMode::Off {
            all.extend(self.next_expiry());
        }
        if let Some(tls) = tls.as_ref().map(|tls| tls.get()) {
            self.certificate_end
                .with_label_values::<&str>(&[])
                .set((tls.validity.end / 1_000) as i64);
            all.extend(tls.concern());
            all.extend(tls.lost_names());
        }
        all
    }

    /// Reports the credential that expires next, if its expiry is near.
    ///
    /// Of the credentials with the same principal (authenticated name) and the same conditions on
    /// JWT claims, only the one that expires last counts, because it succeeds the others. The
    /// message names only the credential's id, because even callers that are restricted to some
    /// resources can read it.
    fn next_expiry(&self) -> Option<Concern<'static>> {
        let all = self.credentials();
        let mut last = BTreeMap::new();
        for (credential, _) in all.by_id.values() {
            let end = credential.expires_at.map_or(u64::MAX, |at| at.0);
            let own = (end, credential.created_at.0, &credential.id);
            let latest = last.entry((&credential.principal, &credential.claims)).or_insert(own);
            *latest = own.max(*latest);
        }
        let now = now_ms();
        let threshold = |end: u64, start| EXPIRY_WARNING_MS.min(end.saturating_sub(start) / 5);
        let near = last
            .into_values()
            .filter(|&(end, start, _)| end > now && end - now < threshold(end, start));
        let (end, start, id) = near.min()?;
        let finding = format!("The credential {id} expires at {}.", Time(end));
        let advice = format!(
            "To extend it, repeat the `leasehold credential create` command that made it, with \
             `--replace {id}`."
        );
        let (value, threshold) = (end - now, threshold(end, start));
        Some(
            Concern::new(Severity::Warning, "credential_expires", finding, value, threshold)
                .advise(&advice),
        )
    }
}

/// A concern that measures nothing. It gets the value 1 and the threshold 0, because every concern
/// has both fields.
fn warning(code: &'static str, finding: String) -> Concern<'static> {
    Concern::new(Severity::Warning, code, finding, 1, 0)
}
