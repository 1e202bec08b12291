//! The table against what released clients rely on.

use super::*;
use crate::router::{Serves, find};
use actix_http::RequestHead;
use actix_web::dev::{Path, ResourceDef, Url};
use actix_web::http::{Method, Uri};
use std::collections::BTreeSet;

fn routes() -> impl Iterator<Item = &'static Route> + Clone {
    ROUTES.iter().map(|row| &row.route)
}

/// `routes.txt` shows at a glance who may do what. Change it together with a route.
#[test]
fn the_routes_are_those_of_the_list() {
    let mut sorted: Vec<_> = routes().collect();
    sorted.sort_by_key(|route| (route.path, route.method.as_str()));
    let line =
        |Route { method, path, name, permission, class, answers, marks, query, .. }: &Route| {
            let query = (!query.is_empty()).then(|| format!("?{}", query.join("&")));
            let more: Vec<_> = marks.iter().map(|mark| format!("{mark:?}")).chain(query).collect();
            let line = format!("{method} {path} {name} {permission:?} {class:?} {answers:?}");
            [vec![line], more].concat().join(" ")
        };
    let mut listed = include_str!("routes.txt").lines();
    for route in sorted {
        let words: Vec<_> = listed.next().unwrap_or_default().split_whitespace().collect();
        assert_eq!(line(route), words.join(" "));
    }
    assert_eq!(listed.next(), None);
}

/// The paths of the table, with mangled variants.
fn targets() -> BTreeSet<String> {
    let mut targets: BTreeSet<String> = [
        "/",
        "//",
        "/v1",
        "/v1/",
        "/ui/",
        "/v1/leases//keep-alive",
        "/v1/leases/a/b",
        "/v1/leases/%2F",
        "/v1/leases/{id}",
    ]
    .map(str::to_owned)
    .into();
    for route in routes() {
        for id in ["0a", "a%2Fb", "%61", "%25", "a%2fb%2Fkeep-alive", "a+b", "é%C3%A9", "..", "%zz"]
        {
            let path =
                route.path.replace("{id}", id).replace("{name}", id).replace("{version}", "7");
            let path = path.replace("{page:.*}", &format!("{id}/{id}"));
            let encoded = path.replacen("lo", "%6Co", 1).replacen("lease", "%6cease", 1);
            let upper = path.to_ascii_uppercase();
            targets.extend([
                format!("{path}/"),
                format!("{path}//"),
                format!("/{path}"),
                format!("{path}?id=x"),
                format!("{path};a"),
                path.replace("/v1/", "/v1//"),
                path,
                encoded,
                upper,
            ]);
        }
    }
    targets
}

#[test]
fn paths_match_as_in_the_router_of_actix() {
    let mut patterns: Vec<_> = routes().map(|route| route.path).collect();
    patterns.sort_by_key(|pattern| pattern.contains('{'));
    let router: Vec<_> = patterns.iter().map(|it| (*it, ResourceDef::new(*it))).collect();
    let mut found = BTreeSet::new();
    for uri in targets().iter().filter_map(|target| target.parse::<Uri>().ok()) {
        let mut path = Path::new(Url::new(uri.clone()));
        let theirs = router.iter().find(|(_, pattern)| pattern.capture_match_info(&mut path));
        let segments = path.iter().map(|(_, value)| value.to_owned()).collect();
        let theirs = theirs.map(|(pattern, _)| (*pattern, segments));
        let methods = [Method::GET, Method::POST, Method::PUT, Method::DELETE];
        let ours = methods.into_iter().find_map(|method| {
            let mut head = RequestHead::default();
            (head.method, head.uri) = (method, uri.clone());
            let found = find(routes(), Serves::Everything, &head, || true);
            Some((ROUTES[found.index.ok()?].route.path, found.segments))
        });
        assert_eq!(ours, theirs, "{uri}");
        found.extend(ours.map(|(pattern, _)| pattern));
    }
    assert_eq!(found, patterns.into_iter().collect(), "every path was found");
}
