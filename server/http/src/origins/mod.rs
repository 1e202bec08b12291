//! Where requests come from. Each origin finds the route, passes the door and sends the answer.

pub(crate) mod dashboard;
pub(crate) mod peer;
pub(crate) mod socket;
