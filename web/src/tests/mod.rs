//! The dashboard against a fake API. `tests/browser` has the journeys against real nodes.

mod fake;
mod routes;
mod values;
