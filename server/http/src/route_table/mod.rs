//! The table of all routes. Each [`Row`] declares one route: its method and path, its name, the
//! permission that it needs, its [`Class`] (how it is treated under load), its input and output,
//! and its handler.
//!
//! The router, the checks in front of the handlers and the OpenAPI document all read this one
//! table. Each submodule has the routes of a section of that document, and this file adds the
//! routes of the dashboard. A new route also needs a line in `routes.txt`, which a test compares
//! with the table.

mod access;
mod cluster;
mod history;
mod jobs;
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

/// The name and description of a section of the OpenAPI document, and the function that declares
/// its routes.
type Section = (Tag, fn() -> Vec<Row>);

const SECTIONS: [Section; 11] = [
    (("Locks", "Acquire, renew, release and inspect locks."), locks::rows),
    (("Leases", "Renew many locks with one request."), leases::rows),
    (("Jobs", "Scheduled jobs and their last runs."), jobs::rows),
    (("History", "Past grants and live events."), history::rows),
    (("Periods", "Events, latency and refusals of the last week."), periods::rows),
    (("Operators", "Administer the service."), operators::rows),
    (("Policies", "Upload, test and bind policies."), policies::rows),
    (("Access", "Credentials, roles and scopes."), access::rows),
    (("Cluster", "Manage nodes and leadership."), cluster::rows),
    (("Service", "Information about the service."), service::rows),
    (("Health", "Probes and metrics for load balancers and monitoring."), service::health),
];

/// All routes. The router searches them in order, so the most frequent ones, which acquire, renew
/// and release a lock, come first.
pub(crate) static ROUTES: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut table = Vec::new();
    for (tag, rows) in SECTIONS {
        for mut row in rows() {
            row.route.about.tag = Some(tag);
            table.push(row.clone());
            // `acquire-lock`, `renew-lock` and `release-lock` are also served without the prefix
            // `/v1`.
            if row.route.path.ends_with("-lock") {
                row.route.path = row.route.path.trim_start_matches("/v1");
                table.push(row);
            }
        }
    }
    table.extend(dashboard());
    table
});

/// The routes of the dashboard. A page needs no permission of its own, because it gets all its data
/// from calls of the API, and each call needs the permission of its route.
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
        // Unlike the other pages, the upload needs a permission of its own. Only a few uploads are
        // read at a time, and a caller that may not upload must not be able to use up that limit.
        Row { route: Route { permission: Permission::Administer, ..upload.route }, ..upload },
        page("GET /ui/{page:.*}", Class::Read, Gives::Dashboard, Body::None),
        page("POST /ui/{page:.*}", Class::Release, Gives::Dashboard, Body::Form),
    ]
}
