//! The handlers of the API's routes. A handler parses its request, calls the node or another part
//! of the server, and renders the result.
//!
//! Before a handler runs, the caller's role has been checked against the route's permission. If the
//! route needs the leader, a follower has forwarded the request. The handler of a route that is
//! marked `Scoped` must itself check the caller's scope, which is the set of resources that its
//! credential is limited to. `route_table` declares the routes.

pub(crate) mod access;
pub(crate) mod acquire;
mod actions;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod batch;
pub(crate) mod bindings;
pub(crate) mod cancel_wait;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod credentials;
pub(crate) mod domains;
pub(crate) mod feed;
pub(crate) mod fence;
pub(crate) mod force_release;
pub(crate) mod grants;
mod independent;
pub(crate) mod jobs;
pub(crate) mod journal;
pub(crate) mod leases;
pub(crate) mod lift_hold;
pub(crate) mod locks;
pub(crate) mod policies;
pub(crate) mod probes;
pub(crate) mod release;
pub(crate) mod renew;
pub(crate) mod resource_metrics;
pub(crate) mod retention;
pub(crate) mod statistics;
pub(crate) mod status;
pub(crate) mod ticks;
pub(crate) mod watch;
pub(crate) mod why;
pub(crate) mod withdraw;

#[cfg(test)]
mod tests;
