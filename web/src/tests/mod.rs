//! The dashboard against a fake API. `tests/suites/browser` has the journeys against real nodes.

mod editor;
mod fake;
mod rehearsals;
mod routes;
mod trouble;
mod values;
