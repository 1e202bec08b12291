//! The codes that an error response can have. Programs branch on them, so a released code must not
//! change.
//!
//! Each row of the table below has the code's meaning as its doc comment, its name in JSON, and its
//! title. The macro makes the enum [`Code`] and its methods from those rows.
//!
//! Two of our terms occur in the table. The disk's *reserve* is the space that a node sets aside
//! for its Raft log. A repeat *settles* an unknown outcome: the service recognises the
//! `request_id`, and does not carry the request out twice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! codes {
    ($(#[doc = $doc:literal] $(#[$attribute:meta])? $variant:ident = $code:literal, $title:literal;)+) => {
        /// The machine-readable error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
        #[non_exhaustive]
        pub enum Code {
            $(#[doc = $doc] $(#[$attribute])? #[serde(rename = $code)] $variant,)+
        }

        impl Code {
            /// All of them, in the order of the documentation.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The code's name in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $code,)+ }
            }

            /// The name of this kind of problem: `type` in RFC 9457.
            #[must_use]
            pub const fn urn(self) -> &'static str {
                match self { $(Self::$variant => concat!("urn:leasehold:problem:", $code),)+ }
            }

            /// One short phrase for people, the same at every occurrence.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self { $(Self::$variant => $title,)+ }
            }

            /// One sentence that says when the code occurs.
            #[must_use]
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $doc.trim_ascii_start(),)+ }
            }
        }
    };
}

codes! {
    /// The request cannot be understood; `field` and `allowed` say why.
    InvalidRequest = "invalid_request", "The request is not valid";
    /// The credential is missing or not valid.
    Unauthenticated = "unauthenticated", "No valid credential";
    /// The caller may not do this.
    Forbidden = "forbidden", "Not permitted";
    /// A policy denied the request.
    PolicyDenied = "policy_denied", "A policy denied the request";
    /// The route or the requested object does not exist.
    NotFound = "not_found", "Not found";
    /// The route does not take this method.
    MethodNotAllowed = "method_not_allowed", "Method not allowed";
    /// The `Accept` header allows none of the route's content types.
    NotAcceptable = "not_acceptable", "Not acceptable";
    /// The request did not arrive, or could not be started, before its deadline.
    RequestTimeout = "request_timeout", "The request took too long";
    /// The lock has a holder or a waiter, which can be another request of the same client.
    Held = "held", "The lock is held";
    /// The wait timed out without a grant.
    WaitTimeout = "wait_timeout", "The wait for the lock timed out";
    /// The grant belongs to another client, or never existed.
    NotHolder = "not_holder", "The caller is not the holder";
    /// The wait would cause a deadlock.
    WouldDeadlock = "would_deadlock", "The wait would deadlock";
    /// The request conflicts with the current state.
    Conflict = "conflict", "The request conflicts with the current state";
    /// The grant has ended.
    GrantEnded = "grant_ended", "The grant has ended";
    /// The lease has ended.
    LeaseEnded = "lease_ended", "The lease has ended";
    /// The precondition of the change, such as `If-Match`, does not hold.
    PreconditionFailed = "precondition_failed", "Precondition failed";
    /// The change needs a precondition, such as `If-Match`.
    PreconditionRequired = "precondition_required", "Precondition required";
    /// The body is larger than the route takes.
    TooLarge = "too_large", "The body is too large";
    /// The body's content type is not one that the route reads.
    UnsupportedMediaType = "unsupported_media_type", "Unsupported media type";
    /// The request headers are too large.
    HeadersTooLarge = "headers_too_large", "The headers are too large";
    /// The policy cannot be accepted.
    InvalidPolicy = "invalid_policy", "The policy is not valid";
    /// The request id was used with other content.
    RequestIdReused = "request_id_reused", "The request id was used for a different request";
    /// A budget of a domain, resource or client is used up.
    Shed = "shed", "Refused because of load, a quota or a policy";
    /// A fault of the service itself.
    #[default]
    Internal = "internal", "Internal error";
    /// The whole node is overloaded.
    Overloaded = "overloaded", "Overloaded";
    /// The cluster has no leader at the moment.
    NoLeader = "no_leader", "No leader";
    /// The node cannot serve now: for example, it is starting, stuck or out of connections.
    NotReady = "not_ready", "Not ready";
    /// A policy could not be evaluated.
    PolicyUnavailable = "policy_unavailable", "A policy could not be evaluated";
    /// The disk has only its reserve left.
    StorageFull = "storage_full", "The storage is full";
    /// The node is stopping.
    ShuttingDown = "shutting_down", "Shutting down";
    /// The request may or may not take effect; repeating it with its `request_id` settles it.
    OutcomeUnknown = "outcome_unknown", "The outcome is not known";
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
