//! The dashboard against a fake API. `tests/suites/browser` has the journeys against real nodes.

mod coverage;
mod domains;
mod editor;
mod events;
mod exports;
mod fake;
mod jobs;
mod policy_forms;
mod routes;
mod trouble;
mod values;
