//! OpenAPI entries for leases.

use super::entry::{Entry, Revision, Tag};
use super::parameters::{client_filter, client_id, consistency, cursor, lease_id, limit, reason};
use leasehold_wire::{self as wire, Code};

pub(super) fn entries() -> Vec<Entry> {
    vec![
        Entry::new(
            "open-lease",
            Tag::Leases,
            "Open a lease",
            "Acquires can name it, and then one heartbeat keeps all their grants.",
        )
        .takes::<wire::OpenLease<'static>>()
        .gives::<wire::LeaseOpened<'static>>()
        .revised(Revision::Always)
        .fails([(429, Code::Shed)]),
        Entry::new("keep-alive", Tag::Leases, "Renew a lease", "The body may be left out.")
            .with(lease_id())
            .may_take::<wire::KeepAlive<'static>>()
            .gives::<wire::KeptAlive<'static>>()
            .revised(Revision::Always)
            .fails([
                (403, Code::PolicyDenied),
                (404, Code::NotFound),
                (410, Code::LeaseEnded),
                (429, Code::Shed),
            ]),
        Entry::new(
            "keep-alive-many",
            Tag::Leases,
            "Renew many leases",
            "Each has an outcome of its own, in the order of the request.",
        )
        .takes::<wire::KeepAliveMany<'static>>()
        .gives::<wire::KeptAliveMany<'static>>()
        .revised(Revision::Always),
        Entry::new("lease", Tag::Leases, "Get a lease", "With its grants and what it waits for.")
            .with(lease_id())
            .gives::<wire::Lease<'static>>()
            .revised(Revision::Always)
            .fails([(404, Code::NotFound), (410, Code::LeaseEnded)]),
        Entry::new("leases", Tag::Leases, "List leases", "Everybody's; for operators.")
            .query([client_filter(), limit(), cursor(), consistency()])
            .gives::<wire::Page<'static, wire::Lease<'static>>>()
            .revised(Revision::UnlessStale),
        Entry::new(
            "end-lease",
            Tag::Leases,
            "End a lease",
            "Gives back all its grants and all its places in lines.",
        )
        .with(lease_id())
        .query([
            client_id("The label of the client; compared if it is given."),
            reason("Ends a lease of somebody else, for operators; goes into the audit."),
        ])
        .gives::<wire::LeaseEnded>()
        .revised(Revision::Always)
        .fails([(404, Code::NotFound), (410, Code::LeaseEnded)]),
    ]
}
