//! Paths match as they did under actix's router, which released clients rely on.

use super::*;
use actix_web::dev::{Path, ResourceDef};
use std::collections::BTreeSet;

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
    ]
    .map(str::to_owned)
    .into();
    for route in table::TABLE.iter().chain(table::PAGES) {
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
    let metrics = Metrics::new(&prometheus::Registry::new()).expect("new names");
    let paths = Paths::new(Serves::Everything, &metrics);
    let patterns: Vec<_> = paths.endpoints.iter().map(|it| it.routes[0].path).collect();
    let router: Vec<_> = patterns.iter().map(|it| (*it, ResourceDef::new(*it))).collect();
    let mut found = BTreeSet::new();
    for uri in targets().iter().filter_map(|target| target.parse::<Uri>().ok()) {
        let mut path = Path::new(Url::new(uri.clone()));
        let theirs = router.iter().find(|(_, pattern)| pattern.capture_match_info(&mut path));
        let segments = path.iter().map(|(_, value)| value.to_owned()).collect();
        let theirs = theirs.map(|(pattern, _)| (*pattern, segments));
        let methods = [Method::GET, Method::POST, Method::PUT, Method::DELETE];
        let ours = methods.iter().find_map(|method| paths.find(method, &uri).ok());
        let ours = ours.map(|(route, segments)| (route.path, segments));
        assert_eq!(ours, theirs, "{uri}");
        found.extend(ours.map(|(pattern, _)| pattern));
    }
    assert_eq!(found, patterns.into_iter().collect(), "every path was found");
}
