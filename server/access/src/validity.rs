//! Whether a caller that was identified is still valid: at once, and while its request waits.

use crate::Access;
use crate::caller::{Anchor, Basis, Caller, Denied, unauthenticated};
use crate::tls::now_ms;
use leasehold_wire::api::{Code, Problem, Time};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How soon a wait or a watch notices that a CA or a key is gone, or that its time is over.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

impl Access {
    /// Whether a caller that was identified may be believed now. With `may_be_stale`, the last known
    /// credentials count however long the node has been cut off.
    pub fn check_valid(&self, caller: &Caller, may_be_stale: bool) -> Result<(), Denied> {
        self.check_proof(caller)?;
        let is_stale = || !may_be_stale && !self.is_current(self.settings.staleness_max);
        if matches!(caller.basis, Basis::Stored(_)) && is_stale() { Err(cut_off()) } else { Ok(()) }
    }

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

    /// Asks the node only when the last answer is too old.
    pub(crate) fn is_current(&self, within: Duration) -> bool {
        let now = self.started.elapsed().as_millis() as i64;
        let is_current =
            || now - self.current_at.load(Relaxed) <= within.as_millis().min(1 << 50) as i64;
        if !is_current()
            && let Some(age) = self.node.age()
        {
            self.current_at.fetch_max(now - age.as_millis() as i64, Relaxed);
        }
        is_current()
    }

    /// Ends when the caller's credential no longer holds, or is replaced by one that does not `permit`.
    pub async fn ended(
        self: Arc<Self>,
        caller: Caller,
        permit: impl Fn(&Caller) -> Result<(), Denied>,
    ) -> Denied {
        let Some(id) = caller.credential() else { return std::future::pending().await };
        let check = || {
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

    /// Ends when this node no longer trusts the CA or the key that has proved the caller.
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

pub(crate) fn cut_off() -> Denied {
    let detail = "this node has no contact with a leader, so it cannot tell whether the \
        credential is still valid; the credential in --admin-credential-file works without a \
        leader";
    let problem = Problem::new(503, Code::NoLeader, detail);
    Box::new(problem.with_reason("credentials").with_retry_after_ms(250))
}
