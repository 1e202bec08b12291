//! Every route with its properties. [`Route`] explains the columns.

use super::Body::{self, Bulk, Single};
use super::{Answers, Class, Draining, Effect, Repeat, Route};
use crate::dashboard;
use crate::handlers::{
    about, acquire, audit, backup, batch, bindings, cancel_wait, clients, cluster, domains, fence,
    force_release, grants, health, leases, lift_hold, locks, policies, release, renew,
    resource_metrics, telemetry, watch, why,
};
use crate::openapi;
use crate::request::accept::Gives;
use crate::request::caller::Permission;
use crate::request::ignored;
use actix_web::http::Method;
use leasehold_wire::{self as wire, Shape as _};

/// A row has the fixed columns, its name and handler, then those that differ from the default.
macro_rules! table {
    ($(
        $method:ident $path:literal $permission:ident $class:ident $effect:ident $draining:ident
        $repeat:ident $answers:ident $name:literal => $handler:path $(, $column:ident: $value:expr)*;
    )+) => {
        &[$({
            #[allow(unused_mut, reason = "some rows keep every default")]
            let mut route = Route {
                method: Method::$method,
                path: $path,
                permission: Permission::$permission,
                class: Class::$class,
                effect: Effect::$effect,
                draining: Draining::$draining,
                repeat: Repeat::$repeat,
                answers: Answers::$answers,
                name: $name,
                handler: |request| Box::pin($handler(request)),
                body: Body::None,
                query: &[],
                headers: &[],
                gives: Gives::Json,
                paged: false,
                on_surplus: false,
                warning: ignored::nothing,
            };
            $(route.$column = $value;)*
            route
        },)+]
    };
}

/// The API. Rows of one path are adjacent. The router searches from the top, so hot routes lead.
pub(crate) static TABLE: &[Route] = table! {
    //     path                         permission class   effect draining repeat answers
    POST   "/v1/acquire-lock"           Lock       Acquire Grant  Refuse   WithId Leader
        "acquire-lock" => acquire::post, body: Single(wire::Acquire::FIELDS),
        headers: &["idempotency-key"];
    POST   "/v1/release-lock"           Lock       Release Write  Serve    Never  Leader
        "release-lock" => release::post, body: Single(wire::Release::FIELDS);
    POST   "/v1/renew-lock"             Lock       Renew   Write  Serve    Never  Leader
        "renew-lock" => renew::post, body: Single(wire::Renew::FIELDS);
    POST   "/acquire-lock"              Lock       Acquire Grant  Refuse   WithId Leader
        "acquire-lock" => acquire::post, body: Single(wire::Acquire::FIELDS),
        headers: &["idempotency-key"];
    POST   "/release-lock"              Lock       Release Write  Serve    Never  Leader
        "release-lock" => release::post, body: Single(wire::Release::FIELDS);
    POST   "/renew-lock"                Lock       Renew   Write  Serve    Never  Leader
        "renew-lock" => renew::post, body: Single(wire::Renew::FIELDS);
    POST   "/v1/leases/keep-alive"      Lock       Renew   Write  Serve    Never  Leader
        "keep-alive-many" => leases::keep_alive_many, body: Bulk(wire::KeepAliveMany::FIELDS);
    POST   "/v1/fence/check"            Read       Read    Read   Serve    Always Leader
        "fence-check" => fence::check, body: Single(wire::FenceCheck::FIELDS);
    POST   "/v1/batch"                  Lock       Acquire Grant  Refuse   Never  Leader
        "batch" => batch::post, body: Bulk(wire::Batch::FIELDS);
    POST   "/v1/cancel-wait"            Lock       Release Write  Serve    Never  Leader
        "cancel-wait" => cancel_wait::post, body: Single(wire::CancelWait::FIELDS);
    GET    "/v1/lock"                   Read       Read    Read   Serve    Always Either
        "lock" => locks::one, query: &["resource", "consistency"];
    GET    "/v1/lock/why"               Read       Read    Read   Serve    Always Leader
        "why" => why::get, query: &["resource", "client_id", "request_id"];
    GET    "/v1/locks"                  Read       Read    Read   Serve    Always Either
        "locks" => locks::list, paged: true, warning: ignored::prefix_outside_domain,
        query: &[
            "prefix", "domain", "client_id", "state", "search", "sort", "limit", "cursor",
            "consistency",
        ];
    GET    "/v1/watch"                  Read       Read    Read   Serve    Always Here
        "watch" => watch::get, gives: Gives::Events, headers: &["last-event-id"],
        query: &["resource", "prefix", "domain", "from"];
    GET    "/v1/grants"                 Read       Read    Read   Serve    Always Leader
        "grants" => grants::list, paged: true,
        query: &["resource", "token", "client_id", "at", "limit", "cursor"];
    POST   "/v1/lock/force-release"     Operate    Release Write  Serve    Never  Leader
        "force-release" => force_release::post, body: Single(wire::ForceRelease::FIELDS);
    POST   "/v1/leases"                 Lock       Acquire Write  Refuse   Never  Leader
        "open-lease" => leases::open, body: Single(wire::OpenLease::FIELDS);
    GET    "/v1/leases"                 Operate    Read    Read   Serve    Always Either
        "leases" => leases::list, paged: true,
        query: &["client_id", "limit", "cursor", "consistency"];
    GET    "/v1/openapi.json"           None       Read    Read   Serve    Always Here
        "openapi" => openapi::get;
    GET    "/v1/domains"                Read       Read    Read   Serve    Always Leader
        "domains" => domains::get, query: &["domain", "limit", "cursor"];
    PUT    "/v1/domains"                Administer Acquire Write  Refuse   Never  Leader
        "set-domain" => domains::put, body: Single(wire::SetDomain::FIELDS),
        headers: &["if-match", "if-none-match"], query: &["domain", "reason"];
    DELETE "/v1/domains"                Administer Acquire Write  Refuse   Never  Leader
        "reset-domain" => domains::delete, headers: &["if-match", "if-none-match"],
        query: &["domain", "reason"];
    GET    "/v1/cluster"                Operate    Read    Read   Serve    Always Here
        "cluster" => cluster::get;
    POST   "/v1/cluster/add"            Administer Release Write  Serve    Never  Leader
        "add-node" => cluster::add, body: Single(wire::AddNode::FIELDS);
    POST   "/v1/cluster/promote"        Administer Release Write  Serve    Never  Leader
        "promote-node" => cluster::promote, body: Single(wire::ChangeNode::FIELDS);
    POST   "/v1/cluster/remove"         Administer Release Write  Serve    Never  Leader
        "remove-node" => cluster::remove, body: Single(wire::ChangeNode::FIELDS);
    POST   "/v1/cluster/transfer"       Operate    Release Write  Serve    Never  Leader
        "transfer-leadership" => cluster::transfer, body: Single(wire::TransferLeadership::FIELDS);
    POST   "/v1/cluster/lift-hold"      Administer Release Write  Serve    Never  Leader
        "lift-hold" => lift_hold::post, body: Single(wire::LiftHold::FIELDS);
    GET    "/v1/audit"                  Operate    Read    Read   Serve    Always Leader
        "audit" => audit::list, paged: true, query: &["limit", "cursor"];
    GET    "/v1/backup"                 Operate    Read    Read   Serve    Always Here
        "backup" => backup::get, gives: Gives::File;
    GET    "/v1/stats"                  Read       Read    Read   Serve    Always Here
        "stats" => about::stats;
    GET    "/v1/metrics/resources"      Read       Read    Read   Serve    Always Leader
        "resource-metrics" => resource_metrics::get, paged: true, gives: Gives::Text,
        query: &["limit"];
    GET    "/v1/performance"            Read       Read    Read   Serve    Always Here
        "performance" => telemetry::performance, query: &["window_ms", "domain", "stage"];
    GET    "/v1/refusals"               Read       Read    Read   Serve    Always Here
        "refusals" => telemetry::refusals,
        query: &["window_ms", "domain", "resource", "client_id", "policy", "kind", "limit"];
    GET    "/v1/attention"              Read       Read    Read   Serve    Always Here
        "attention" => about::attention, on_surplus: true;
    GET    "/v1/config"                 Operate    Read    Read   Serve    Always Here
        "config" => about::config;
    GET    "/v1/clients"                Operate    Read    Read   Serve    Always Either
        "clients" => clients::list, paged: true,
        query: &["client_id", "limit", "cursor", "consistency"];
    GET    "/livez"                     None       Ops     Read   Serve    Always Here
        "livez" => health::live, on_surplus: true;
    GET    "/readyz"                    None       Ops     Read   Serve    Always Here
        "readyz" => health::ready_to_serve, warning: ignored::unknown_host;
    GET    "/healthz"                   None       Ops     Read   Serve    Always Here
        "healthz" => health::live, on_surplus: true;
    GET    "/metrics"                   None       Ops     Read   Serve    Always Here
        "metrics" => health::metrics, on_surplus: true;
    POST   "/v1/leases/{id}/keep-alive" Lock       Renew   Write  Serve    Never  Leader
        "keep-alive" => leases::keep_alive, body: Single(wire::KeepAlive::FIELDS);
    GET    "/v1/leases/{id}"            Lock       Read    Read   Serve    Always Leader
        "lease" => leases::get;
    DELETE "/v1/leases/{id}"            Lock       Release Write  Serve    Never  Leader
        "end-lease" => leases::end, warning: ignored::client_beside_reason,
        query: &["client_id", "reason"];
    GET    "/v1/policies"               Read       Read    Read   Serve    Always Leader
        "policies" => policies::list, paged: true, query: &["limit", "cursor"];
    GET    "/v1/policies/{name}"        Read       Read    Read   Serve    Always Leader
        "policy" => policies::get;
    POST   "/v1/policies/{name}/versions"
                                        Administer Acquire Write  Refuse   Never  Leader
        "upload-policy" => policies::upload, body: Body::Wasm, query: &["reason"];
    DELETE "/v1/policies/{name}/versions/{version}"
                                        Administer Acquire Write  Refuse   Never  Leader
        "delete-policy" => policies::delete, query: &["reason"];
    POST   "/v1/policies/{name}/versions/{version}/test"
                                        Operate    Read    Read   Refuse   Always Leader
        "test-policy" => policies::test, body: Single(wire::TestPolicy::FIELDS);
    POST   "/v1/policies/{name}/versions/{version}/backtest"
                                        Operate    Read    Read   Refuse   Always Leader
        "backtest-policy" => policies::backtest, body: Single(wire::Backtest::FIELDS);
    GET    "/v1/bindings"               Read       Read    Read   Serve    Always Leader
        "bindings" => bindings::list, paged: true, query: &["limit", "cursor"];
    GET    "/v1/bindings/{name}"        Read       Read    Read   Serve    Always Leader
        "binding" => bindings::get;
    PUT    "/v1/bindings/{name}"        Administer Release Write  Refuse   Never  Leader
        "set-binding" => bindings::put, body: Single(wire::SetBinding::FIELDS),
        headers: &["if-match", "if-none-match"], query: &["reason"];
    DELETE "/v1/bindings/{name}"        Administer Release Write  Refuse   Never  Leader
        "delete-binding" => bindings::delete, headers: &["if-match", "if-none-match"],
        query: &["reason"];
    POST   "/v1/bindings/{name}/rollback"
                                        Administer Release Write  Refuse   Never  Leader
        "rollback-binding" => bindings::rollback, body: Single(wire::Rollback::FIELDS),
        headers: &["if-match", "if-none-match"], query: &["reason"];
};

/// The dashboard. A page needs no permission: each of its calls needs that of its row above.
pub(super) static PAGES: &[Route] = table! {
    GET    "/ui/events"                 Read       Read    Read   Refuse   Always Here
        "dashboard" => dashboard::events::get, gives: Gives::Events;
    GET    "/"                          None       Read    Read   Serve    Always Here
        "dashboard" => dashboard::forwarded, gives: Gives::Html;
    GET    "/ui"                        None       Read    Read   Serve    Always Here
        "dashboard" => dashboard::forwarded, gives: Gives::Dashboard;
    GET    "/ui/upload"                 None       Read    Read   Serve    Always Here
        "dashboard" => dashboard::forwarded, gives: Gives::Dashboard;
    POST   "/ui/upload"                 None       Release Write  Serve    Never  Here
        "dashboard" => dashboard::forwarded, gives: Gives::Dashboard, body: Body::FormWithWasm;
    GET    "/ui/{page:.*}"              None       Read    Read   Serve    Always Here
        "dashboard" => dashboard::forwarded, gives: Gives::Dashboard;
    POST   "/ui/{page:.*}"              None       Release Write  Serve    Never  Here
        "dashboard" => dashboard::forwarded, gives: Gives::Dashboard, body: Body::Form;
};
