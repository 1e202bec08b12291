//! Declares the routes for operators: clients, the settings of domains, forced releases, backups
//! and the audit log.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit. [`Mark`] explains the other properties.

use super::parameters::{
    binary, client_filter, consistency, cursor, domain, if_match, if_none_match, limit, name_part,
    reason, time,
};
use crate::app::Row;
use crate::handlers::{audit, backup, clients, domains, force_release};
use crate::router::{Class, Gives, Mark, Parameter, Route};
use leasehold_access::Permission;
use leasehold_wire::api::schema::Schemas;
use leasehold_wire::api::{self, Code};
use serde_json::Value;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Route::new("GET /v1/clients", "clients", Permission::Operate, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about(
                "List clients",
                "Lists the clients that have a lease, hold a lock or wait for one.",
            )
            .with([
                client_filter(),
                name_part("search", "Text that the client id must contain, ignoring case."),
                limit(),
                cursor(),
                consistency(),
            ])
            .gives::<api::Page<'_, api::ClientSummary<'_>>>()
            .to(clients::list),
        Route::new("GET /v1/domain-states", "domain-states", Permission::Read, Class::Read)
            .scoped()
            .revised(false)
            .about(
                "Get the state of domains",
                "Returns the holders and the limits that the named domain has now, or else those \
                 of the domains that are throttled or slow.",
            )
            .with([domain_name()])
            .gives::<api::DomainStates>()
            .to(domains::states),
        Route::new("GET /v1/domains", "domains", Permission::Read, Class::Read)
            .scoped()
            .about(
                "Get domain settings",
                "Returns the settings of the named domain, or else a page of all domains that \
                 have settings.",
            )
            .with([domain_name(), limit(), cursor()])
            .gives_as(Gives::Json, one_or_all)
            .header("ETag", false, "The version of the named domain's settings.")
            .fails([(404, Code::NotFound)])
            .to(domains::get),
        Route::new("PUT /v1/domains", "set-domain", Permission::Administer, Class::Acquire)
            .about(
                "Set domain settings",
                "Replaces all settings of a domain. An omitted setting returns to its default. The \
                 action is audited.",
            )
            .with([
                domain_name().required(),
                reason("The reason, for the audit log."),
                if_match(),
                if_none_match(),
            ])
            .takes::<api::SetDomain>()
            .gives::<api::Domain<'_>>()
            .header("ETag", true, "The new version of the domain's settings.")
            .fails([
                (404, Code::NotFound),
                (412, Code::PreconditionFailed),
                (428, Code::PreconditionRequired),
                (429, Code::Shed),
            ])
            .to(domains::put),
        Route::new("DELETE /v1/domains", "reset-domain", Permission::Administer, Class::Acquire)
            .about(
                "Reset domain settings",
                "Resets all settings of a domain to their defaults. The action is audited.",
            )
            .with([domain_name().required(), reason("The reason, for the audit log."), if_match()])
            .gives::<api::DomainReset<'_>>()
            .fails([
                (404, Code::NotFound),
                (412, Code::PreconditionFailed),
                (428, Code::PreconditionRequired),
            ])
            .to(domains::delete),
        Route::new(
            "POST /v1/lock/force-release",
            "force-release",
            Permission::Operate,
            Class::Release,
        )
        .scoped()
        .about(
            "Force release a lock",
            "Takes a lock away from its holder. `drain` lets the grant run to its deadline, so \
             that holders never overlap; `now` lets the next client in at once, and then only \
             fencing stops the old holder. The action is audited.",
        )
        .takes::<api::ForceRelease<'_>>()
        .gives::<api::ForceReleased>()
        .fails([(409, Code::NotHolder), (409, Code::Conflict), (410, Code::GrantEnded)])
        .to(force_release::post),
        Route::new("GET /v1/backup", "backup", Permission::Operate, Class::Read)
            .here()
            .revised(true)
            .about(
                "Download a backup",
                "Returns a backup file with every write that any node acknowledged before this \
                 request. Checksums and an end marker reveal a truncated file. Restore it with \
                 `leasehold restore`.",
            )
            .gives_as(Gives::File, binary)
            .fails([(503, Code::Overloaded)])
            .to(backup::get),
        Route::new("POST /v1/backup/saved", "backup-saved", Permission::Operate, Class::Release)
            .here()
            .about(
                "Report a saved backup",
                "Records that a backup was stored, in the metric \
                 `leasehold_last_backup_timestamp_seconds`. Only the caller knows whether a \
                 download has reached its disk.",
            )
            .may_take::<api::Empty>()
            .gives::<api::BackupSaved>()
            .to(backup::saved),
        Route::new("GET /v1/audit", "audit", Permission::Operate, Class::Read)
            .scoped()
            .mark(Mark::Paged)
            .about("List audit records", "Lists administrative actions, newest first.")
            .with([
                time("from", "The time of the oldest record to list, with a time zone."),
                time("to", "The time of the newest record to list, with a time zone."),
                limit(),
                cursor(),
            ])
            .gives::<api::Page<'_, api::AuditRecord<'_>>>()
            .to(audit::list),
    ]
}

fn domain_name() -> Parameter {
    domain("The name of the domain.")
}

fn one_or_all(schemas: &mut Schemas) -> Value {
    schemas.either_answer::<api::Domain<'static>, api::Page<'static, api::Domain<'static>>>(
        "The settings of the named domain, or else a page with `items`.",
    )
}
