//! Checks that an identified caller is still valid, both when its request arrives and while that
//! request waits for a lock or streams events.
//!
//! A caller stops being valid when its credential expires or is revoked, or when its *anchor* is
//! withdrawn. The anchor is the CA that signed its certificate, or the key that signed its JWT. A
//! node that is cut off from the leader does not learn of revocations, so after a while it stops
//! accepting the replicated credentials.

use crate::Access;
use crate::caller::{Anchor, Basis, Caller, Denied, unauthenticated};
use crate::tls::now_ms;
use leasehold_wire::api::{Code, Problem, Time};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often an open request checks for what causes no notification: an expiry, a withdrawn anchor,
/// or the loss of contact with the leader.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

impl Access {
    /// Checks that the caller has not expired, that its CA or signing key is still trusted, and
    /// that this node's copy of the credentials is recent enough.
    ///
    /// `may_be_stale` skips the last check. It is for the routes that operators need to diagnose a
    /// node that is cut off.
    pub fn check_valid(&self, caller: &Caller, may_be_stale: bool) -> Result<(), Denied> {
        self.check_proof(caller)?;
        let is_stale = || !may_be_stale && !self.is_current(self.settings.staleness_max);
        if matches!(caller.basis, Basis::Stored(_)) && is_stale() { Err(cut_off()) } else { Ok(()) }
    }

    /// Checks the caller's expiry and its anchor.
    pub(crate) fn check_proof(&self, caller: &Caller) -> Result<(), Denied> {
        if let Some(end) = caller.until_ms.filter(|end| *end <= now_ms()) {
            let detail =
                format!("the credential, or its JWT or certificate, expired at {}", Time(end));
            return Err(unauthenticated("expired", detail));
        }
        caller.anchor.map_or(Ok(()), |anchor| self.check_anchor(&anchor))
    }

    fn check_anchor(&self, anchor: &Anchor) -> Result<(), Denied> {
        match anchor {
            Anchor::Ca(ca)
                if !self.settings.tls.as_ref().is_some_and(|tls| tls.get().trusts(ca)) =>
            {
                Err(unauthenticated(
                    "certificate",
                    "the CA of the client certificate is no longer in --tls-client-ca",
                ))
            }
            Anchor::Key(key) if !self.key_sets.iter().any(|set| set.has(key)) => {
                Err(unauthenticated(
                    "jwt",
                    "the key that signed the JWT is no longer in the issuer's JWKS",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Whether this node's state was up to date with the cluster at most `within` ago.
    ///
    /// This runs for every request with a stored credential. So it caches the time at which the
    /// state was current, and asks the node again only when that time is too old.
    pub(crate) fn is_current(&self, within: Duration) -> bool {
        let now = self.started.elapsed().as_millis() as i64;
        // `1 << 50` ms is longer than any uptime. The cap keeps a huge `within` from overflowing,
        // and from accepting the initial `current_at`, which stands for "never".
        let is_current =
            || now - self.current_at.load(Relaxed) <= within.as_millis().min(1 << 50) as i64;
        if !is_current()
            && let Some(age) = self.node.age()
        {
            self.current_at.fetch_max(now - age.as_millis() as i64, Relaxed);
        }
        is_current()
    }

    /// Waits until the caller's credential stops being valid, and returns the reason. `permit`
    /// checks the rights that the request needs, so the wait also ends if an admin replaces the
    /// credential with one that lacks them. For a caller without a credential, it waits for ever.
    pub async fn ended(
        self: Arc<Self>,
        caller: Caller,
        permit: impl Fn(&Caller) -> Result<(), Denied>,
    ) -> Denied {
        let Some(id) = caller.credential() else { return std::future::pending().await };
        let check = || {
            // `caller` has the expiry and the anchor of the request's JWT or certificate. `now` has
            // the credential as it is stored at present. Both must be valid.
            let now = self.by_id(id, &caller.principal)?;
            self.check_proof(&caller)?;
            self.check_valid(&now, false)?;
            if now.principal != caller.principal {
                return Err(unauthenticated(
                    "unknown",
                    format!(
                        "the credential {id} was changed to another principal while the request \
                         was open"
                    ),
                ));
            }
            permit(&now)
        };
        loop {
            let seen = self.node.catalog_version();
            if let Err(why) = check() {
                return why;
            }
            tokio::select! {
                Some(_) = self.node.catalog_changed(seen) => {}
                () = tokio::time::sleep(RECHECK_EVERY) => {}
            }
        }
    }

    /// Waits until this node no longer trusts the CA or the signing key that vouched for the
    /// caller, and returns the reason. For a caller that has neither, it waits for ever.
    pub async fn anchor_withdrawn(&self, caller: &Caller) -> Denied {
        let Some(anchor) = caller.anchor else { return std::future::pending().await };
        loop {
            tokio::time::sleep(RECHECK_EVERY).await;
            if let Err(why) = self.check_anchor(&anchor) {
                return why;
            }
        }
    }
}

/// The 503 of a node whose copy of the credentials may be out of date.
pub(crate) fn cut_off() -> Denied {
    let detail = "this node has no contact with a leader, so it cannot tell whether the \
        credential is still valid; the credential in --admin-credential-file works without a \
        leader";
    let problem = Problem::new(503, Code::NoLeader, detail);
    Box::new(problem.with_reason("credentials").with_retry_after_ms(250))
}
