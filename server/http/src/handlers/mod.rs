//! One handler for each route. It parses the request, calls the node and renders the result.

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
pub(crate) mod fence;
pub(crate) mod force_release;
pub(crate) mod grants;
mod independent;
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
