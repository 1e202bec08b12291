//! Every route, from every origin, against each step of the door.

use super::*;
use crate::origins::dashboard::Visitor;
use crate::route_table::ROUTES;
use crate::router::{Class, Gives, Mark};
use crate::testing::{Alone, Leader, alone, exchange, from_peer, starting};
use actix_web::test::TestRequest;
use leasehold_access::{Identity, Permission};
use leasehold_node::Forwarded;
use leasehold_web::{self as web, Api as _};
use leasehold_wire::api::Role;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq)]
enum From {
    Socket,
    Peer,
    Dashboard,
}

async fn probe(_: &App, _: &Request<'_>) -> Answered {
    Ok(Answer::json(&"reached"))
}

/// Asks as the anonymous caller, who has 1 ms. Returns the status.
async fn knock(alone: &Alone, from: From, route: &Route) -> u16 {
    let (method, path) = (route.method.to_string(), route.path.replace(['{', '}'], ""));
    let (caller, timeout) = (alone.app.access.anonymous.clone(), ("leasehold-timeout-ms", "1"));
    match from {
        From::Socket => {
            let request = TestRequest::with_uri(&path).method(route.method.clone());
            let request = request.insert_header(("accept", "text/html,*/*")).insert_header(timeout);
            exchange(alone, request.set_payload("{}")).await.status.as_u16()
        }
        From::Peer => {
            let (role, remaining) = (caller.role.as_str().into(), Some(Duration::from_millis(1)));
            let request = Forwarded { role, remaining, ..from_peer(&method, &path, "{}") };
            alone.answer_peer(request).await.status
        }
        From::Dashboard => {
            let headers = vec![(timeout.0.into(), timeout.1.into())];
            let request =
                web::Request { method, path, query: String::new(), headers, body: "{}".into() };
            Visitor::new(&alone.app, caller, TraceContext::root(0.0)).call(request).await.status
        }
    }
}

/// Asserts that exactly the routes that `stops` names get `status` and never see their handler.
async fn check(alone: &Alone, status: u16, stops: impl Fn(From, &Route) -> bool) {
    let routes = || ROUTES.iter().map(|row| &row.route);
    let knocks = [From::Socket, From::Peer, From::Dashboard].into_iter().flat_map(|from| {
        routes().map(move |route| async move { (from, route, knock(alone, from, route).await) })
    });
    for (from, route, answered) in futures_util::future::join_all(knocks).await {
        let only_socket = route.is_ops() || route.is_dashboard() || route.gives == Gives::Events;
        let expected = match stops(from, route) {
            _ if only_socket && from != From::Socket => 404,
            true => status,
            // A page answers for itself.
            false if route.is_dashboard() => continue,
            false => 200,
        };
        assert_eq!(answered, expected, "{} {} from {from:?}", route.method, route.path);
    }
    alone.app.node.shutdown().await;
}

async fn probed(change: impl FnOnce(&mut App)) -> Alone {
    let mut alone = alone(Leader::Here).await;
    alone.handle_all_with(probe);
    change(alone.app_mut());
    alone
}

#[actix_web::test]
async fn an_open_door_leads_to_every_handler() {
    check(&probed(|_| {}).await, 0, |_, _| false).await;
}

#[actix_web::test]
async fn every_head_is_checked_on_the_node_of_its_client() {
    check(&probed(|app| app.settings.head_max = 1).await, 431, |from, _| from != From::Peer).await;
}

#[actix_web::test]
async fn every_head_passes_the_gate() {
    let mut unready = starting([Leader::Here]).await;
    unready.handle_all_with(probe);
    let is_open = |it: &Route| {
        it.is_ops() || it.is_dashboard() || matches!(it.name, "found-cluster" | "confirm-move")
    };
    check(&unready, 503, |_, route| !is_open(route)).await;
    let is_new_work =
        |_, route: &Route| route.class == Class::Acquire || route.is(Mark::NotWhileDraining);
    check(&probed(|app| app.bounds.drain()).await, 503, is_new_work).await;
}

#[actix_web::test]
async fn every_caller_needs_the_permission_of_its_route() {
    let viewer = probed(|app| {
        let access = leasehold_access::Access::new(
            app.node.clone(),
            &app.settings.access,
            &Default::default(),
        );
        let mut access = access.expect("new metrics");
        let mut viewer = Identity::clone(&access.anonymous);
        viewer.role = Role::Viewer;
        access.anonymous = viewer.into();
        app.access = access.into();
    })
    .await;
    check(&viewer, 403, |_, route| {
        !matches!(route.permission, Permission::None | Permission::Read)
    })
    .await;
}

#[actix_web::test]
async fn every_body_is_bounded_on_the_node_of_its_client() {
    let small = probed(|app| (app.settings.body_max, app.settings.bulk_body_max) = (1, 1)).await;
    let is_json = |route: &Route| matches!(route.body, Body::Single(_) | Body::Bulk(_));
    check(&small, 413, |from, route| from != From::Peer && is_json(route)).await;
}

#[actix_web::test]
async fn every_whole_request_passes_the_gate() {
    let alone = probed(|_| {}).await;
    let bounds = &alone.app.bounds;
    let all = [&bounds.lists, &bounds.forwarded_lists, &bounds.pages, &bounds.actions];
    let _taken: Vec<_> = all.iter().flat_map(|it| std::iter::from_fn(|| it.try_take())).collect();
    check(&alone, 503, |_, route| route.is(Mark::Paged) || route.gives == Gives::Dashboard).await;
}

#[actix_web::test]
async fn a_panic_costs_one_answer() {
    async fn broken(_: &App, _: &Request<'_>) -> Answered {
        panic!("broken")
    }
    let mut alone = alone(Leader::Here).await;
    alone.handle_all_with(broken);
    for from in [From::Socket, From::Peer, From::Dashboard] {
        assert_eq!(knock(&alone, from, &ROUTES[0].route).await, 500);
    }
    assert_eq!(alone.app.metrics.panics.get(), 3);
    assert!(ApiError::panicked(&"broken").internal.expect("for the log").contains("broken"));
    alone.app.node.shutdown().await;
}

#[actix_web::test]
async fn a_handler_that_ignores_the_deadline_is_ended() {
    async fn endless(_: &App, _: &Request<'_>) -> Answered {
        std::future::pending().await
    }
    let mut alone = alone(Leader::Here).await;
    alone.handle_all_with(endless);
    for (path, code, id) in [
        ("/v1/fence/check", Code::Overloaded, None),
        ("/v1/acquire-lock", Code::OutcomeUnknown, Some("r-1")),
    ] {
        let request = TestRequest::post().uri(path).set_payload(r#"{"request_id":"r-1"}"#);
        let response = exchange(&alone, request.insert_header(("Leasehold-Timeout-Ms", "1"))).await;
        let problem = response.problem();
        assert_eq!((problem.status, problem.code, problem.request_id.as_deref()), (503, code, id));
    }
    alone.app.node.shutdown().await;
}
