//! Parses the input of a policy as an author writes it in a test: the request, and the simulated
//! load of the server.
//!
//! Unlike in the API's own format, the request's time `received_ms` may be a date, and omitted
//! fields get plausible defaults.

use leasehold_cli::when;
use leasehold_wire::api::{PolicyInput, PolicyRequest, Shape, Time};
use serde_json::Value;

/// The Unix times of the years 2001 to 2286, in seconds. A `received_ms` in this range is refused
/// as a mistake, because in milliseconds it would be early in 1970.
const SECONDS: std::ops::Range<u64> = 1_000_000_000..10_000_000_000;

/// Reads a request. An error names its field.
fn request(mut given: Value) -> Result<PolicyRequest, String> {
    match given.get("received_ms") {
        Some(Value::String(text)) => {
            let at =
                Time::read(text).ok_or_else(|| format!("`received_ms` {}", Time::explain(text)))?;
            given["received_ms"] = at.0.into();
        }
        Some(at) if at.as_u64().is_some_and(|number| SECONDS.contains(&number)) => {
            return Err(format!(
                "`received_ms` is {at}, which looks like seconds: write {at}000, or a time like 2026-05-04T03:02:01Z"
            ));
        }
        _ => {}
    }
    let mut request: PolicyRequest = shape(&given)?;
    request.complete(|field| given.get(field).is_some(), when::now().0);
    Ok(request)
}

/// Reads a request and its load. An error consists of the part that is wrong, `request` or `load`,
/// and a message that names the field.
pub(super) fn input(asked: Value, load: &Value) -> Result<PolicyInput, (&'static str, String)> {
    let request = request(asked).map_err(|why| ("request", why))?;
    Ok(PolicyInput::new(request, shape(load).map_err(|why| ("load", why))?))
}

/// Parses JSON into a type of the API, with the same validation and messages as the service.
pub(super) fn shape<T: for<'a> Shape<'a>>(given: &Value) -> Result<T, String> {
    leasehold_wire::api::parse(given.to_string().as_bytes()).map_err(|wrong| {
        let allowed = wrong.allowed.as_ref().map(|allowed| format!("; allowed: {allowed}"));
        format!("{wrong}{}", allowed.unwrap_or_default())
    })
}
