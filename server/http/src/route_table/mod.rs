//! Every route, declared once: its line, name, permission and class, its input and output, and its
//! handler.

mod access;
mod cluster;
mod history;
mod leases;
mod locks;
mod operators;
mod parameters;
mod periods;
mod policies;
mod service;
#[cfg(test)]
mod tests;

use crate::app::{Handler, Row};
use crate::handlers::ticks;
use crate::router::{Body, Class, Gives, Mark, Route, Tag};
use leasehold_access::Permission;
use std::sync::LazyLock;

type Section = (Tag, fn() -> Vec<Row>);

const SECTIONS: [Section; 10] = [
    (("Locks", "Acquire, renew, release and inspect locks."), locks::rows),
    (("Leases", "Renew many locks with one request."), leases::rows),
    (("History", "Past grants and live events."), history::rows),
    (("Periods", "Events, latency and refusals of the last week."), periods::rows),
    (("Operators", "Administer the service."), operators::rows),
    (("Policies", "Upload, test and bind policies."), policies::rows),
    (("Access", "Credentials, roles and scopes."), access::rows),
    (("Cluster", "Manage nodes and leadership."), cluster::rows),
    (("Service", "Information about the service."), service::rows),
    (("Health", "Probes and metrics for load balancers and monitoring."), service::health),
];

/// The router searches from the top, so the verbs lead.
pub(crate) static ROUTES: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut table = Vec::new();
    for (tag, rows) in SECTIONS {
        for mut row in rows() {
            row.route.about.tag = Some(tag);
            table.push(row.clone());
            // The three verbs are also served without `/v1`.
            if row.route.path.ends_with("-lock") {
                row.route.path = row.route.path.trim_start_matches("/v1");
                table.push(row);
            }
        }
    }
    table.extend(dashboard());
    table
});

/// A page needs no permission: each of its calls needs that of its own route.
fn dashboard() -> [Row; 7] {
    let route = |line, permission, class, gives| Route {
        gives,
        ..Route::new(line, "dashboard", permission, class).here()
    };
    let page = |line, class, gives, body| Row {
        route: Route { body, ..route(line, Permission::None, class, gives) },
        handler: Handler::Page,
    };
    let upload = page("POST /ui/upload", Class::Release, Gives::Dashboard, Body::FormWithWasm);
    let events = route("GET /ui/events", Permission::Read, Class::Read, Gives::Events);
    [
        events.scoped().mark(Mark::NotWhileDraining).to(ticks::get),
        page("GET /", Class::Read, Gives::Html, Body::None),
        page("GET /ui", Class::Read, Gives::Dashboard, Body::None),
        page("GET /ui/upload", Class::Read, Gives::Dashboard, Body::None),
        // A stranger must not use up the limit on large forms.
        Row { route: Route { permission: Permission::Administer, ..upload.route }, ..upload },
        page("GET /ui/{page:.*}", Class::Read, Gives::Dashboard, Body::None),
        page("POST /ui/{page:.*}", Class::Release, Gives::Dashboard, Body::Form),
    ]
}
