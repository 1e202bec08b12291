//! The confirmations that a page shows after an action, such as "Lease revoked."
//!
//! An action ends with a redirect, whose URL names the confirmation by a key. The text itself is
//! not in the URL, or anybody could craft a link that makes the dashboard say anything.

/// The query parameter that holds the key of a confirmation.
pub(crate) const KEY: &str = "done";

/// Defines the enum `Notice` and the table `NOTICES` of keys and texts in the same order, so that a
/// variant is an index into the table.
macro_rules! notices {
    ($($variant:ident $key:literal $text:literal;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Notice {
            $($variant,)+
        }

        const NOTICES: &[(&str, &str)] = &[$(($key, $text),)+];
    };
}

notices! {
    Released "released" "Grant ended.";
    Revoked "revoked" "Lease revoked.";
    LeaseGone "lease-gone" "The lease has already ended.";
    Deleted "deleted" "Version deleted.";
    Bound "bound" "Binding saved.";
    RolledBack "rolled-back" "Binding rolled back.";
    Unbound "unbound" "Binding removed.";
    DomainSet "domain-set" "Settings saved.";
    DomainReset "domain-reset" "The domain has the defaults again.";
    CredentialRevoked "credential-revoked" "Credential revoked.";
    CredentialGone "credential-gone" "The credential is already gone.";
    ZoneSet "zone-set" "Time zone saved for this browser.";
    SignedOut "signed-out" "Signed out.";
    NodeAdded "added" "The node is a member.";
    NodePromoted "promoted" "Node promoted to voter.";
    NodeRemoved "removed" "Node removed.";
    NodeGone "node-gone" "The node is already out of the cluster.";
    Transferred "transferred" "Leadership transferred.";
}

impl Notice {
    pub(crate) fn key(self) -> &'static str {
        NOTICES[self as usize].0
    }
}

pub(crate) fn text(key: &str) -> Option<&'static str> {
    NOTICES.iter().find(|(known, _)| *known == key).map(|(_, text)| *text)
}
