//! OpenAPI entries for operator routes.

use super::entry::{Entry, Parameter, Revision, Shape, Tag};
use super::parameters::{
    client_filter, consistency, cursor, domain, if_match, if_none_match, limit, reason,
};
use leasehold_wire::schema::Schemas;
use leasehold_wire::{self as wire, Code};
use serde_json::{Value, json};

pub(super) fn entries() -> Vec<Entry> {
    let file: Shape = |_| json!({ "type": "string", "format": "binary" });
    vec![
        Entry::new("clients", Tag::Operators, "List clients", "Those that hold or want anything.")
            .query([client_filter(), limit(), cursor(), consistency()])
            .gives::<wire::Page<'static, wire::ClientSummary<'static>>>()
            .revised(Revision::UnlessStale),
        Entry::new(
            "domains",
            Tag::Operators,
            "Get domain settings",
            "Of one domain if it is named; otherwise a page of all that have any.",
        )
        .query([domain_name(), limit(), cursor()])
        .gives_as("application/json", one_or_all)
        .revised(Revision::Always)
        .header("ETag", false, "The version of the one domain.")
        .fails([(404, Code::NotFound)]),
        Entry::new(
            "set-domain",
            Tag::Operators,
            "Set domain settings",
            "What is left out is as the service has it. Goes into the audit.",
        )
        .query([domain_name().required(), reason("Why, for the audit.")])
        .with(if_match())
        .with(if_none_match())
        .takes::<wire::SetDomain>()
        .gives::<wire::Domain<'static>>()
        .revised(Revision::Always)
        .header("ETag", true, "The new version.")
        .fails([
            (404, Code::NotFound),
            (412, Code::PreconditionFailed),
            (428, Code::PreconditionRequired),
            (429, Code::Shed),
        ]),
        Entry::new(
            "reset-domain",
            Tag::Operators,
            "Reset domain settings",
            "From then on it is as the service has it. Goes into the audit.",
        )
        .query([domain_name().required(), reason("Why, for the audit.")])
        .with(if_match())
        .gives::<wire::DomainReset<'static>>()
        .revised(Revision::Always)
        .fails([
            (404, Code::NotFound),
            (412, Code::PreconditionFailed),
            (428, Code::PreconditionRequired),
        ]),
        Entry::new(
            "force-release",
            Tag::Operators,
            "Force release a lock",
            "`drain` lets it run to its deadline, so that nobody overlaps; `now` lets the next \
             client in at once, and then only fencing stops the old holder. Goes into the audit.",
        )
        .takes::<wire::ForceRelease<'static>>()
        .gives::<wire::ForceReleased>()
        .revised(Revision::Always)
        .fails([(409, Code::NotHolder), (409, Code::Conflict), (410, Code::GrantEnded)]),
        Entry::new(
            "backup",
            Tag::Operators,
            "Download a backup",
            "All that was answered before this was asked for, by any node. The file has \
             checksums and an end of its own, so one that was cut off is seen as such; `leasehold \
             restore` takes it.",
        )
        .gives_as("application/octet-stream", file)
        .revised(Revision::Always)
        .fails([(503, Code::Overloaded)]),
    ]
}

fn domain_name() -> Parameter {
    domain("Which domain.")
}

fn one_or_all(schemas: &mut Schemas) -> Value {
    let one = schemas.answer::<wire::Domain<'static>>();
    let all = schemas.answer::<wire::Page<'static, wire::Domain<'static>>>();
    json!({ "anyOf": [one, all] })
}
