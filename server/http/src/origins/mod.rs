//! The three *origins* of requests: a page of the dashboard, another node, and a client's socket.
//!
//! Each origin finds the request's route, calls `door::enter`, which checks the request and runs
//! its handler, and delivers the response in its own way.

pub(crate) mod dashboard;
pub(crate) mod peer;
pub(crate) mod socket;
