//! Reads the headers `If-Match` and `If-None-Match`. A change of a domain's settings or of a policy
//! binding must have one of them, so that two concurrent changes cannot silently overwrite each
//! other.

use crate::request::query::digits;
use actix_web::http::header::{self, HeaderMap};
use leasehold_convert::ApiError;
use leasehold_core::Revision;
use leasehold_core::command::Expected;
use leasehold_wire::api::{Code, Invalid, Problem};

/// Returns the version that the request expects to replace. The caller must still compare it with
/// the current one. `absent` is the error text for `If-Match: *` when there is no `current`
/// version.
pub(crate) fn expected(
    headers: &HeaderMap,
    current: Option<Revision>,
    absent: &'static str,
) -> Result<Expected, ApiError> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default().trim());
    let shown = current.map_or_else(|| "none".to_owned(), |version| version.0.to_string());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (Some("*"), None) => match current {
            Some(version) => Ok(Expected::Version(version)),
            None => {
                let mut problem = Problem::new(412, Code::PreconditionFailed, absent);
                problem.current = Some(shown.into());
                Err(problem.into())
            }
        },
        (Some(_), None) => listed(headers, current).map(Expected::Version).ok_or_else(|| {
            let problem =
                "is not a version that the service returned: send the ETag with its quotes";
            Invalid::field("If-Match", problem, "an ETag, a list of them, or *").into()
        }),
        (None, Some("*")) => Ok(Expected::Absent),
        (None, Some(_)) => Err(Invalid::field("If-None-Match", "must be *", "*").into()),
        (Some(_), Some(_)) => {
            Err(Invalid::field("If-None-Match", "cannot be combined with If-Match", "one of them")
                .into())
        }
        (None, None) => {
            let detail = "a change must name the version that it replaces: send If-Match with the \
                current ETag, or If-None-Match: * to create a binding or domain settings that do \
                not exist yet";
            let mut problem = Problem::new(428, Code::PreconditionRequired, detail);
            problem.current = Some(shown.into());
            Err(problem.into())
        }
    }
}

/// The current version if `If-Match` lists it, or else the first version that it lists.
fn listed(headers: &HeaderMap, current: Option<Revision>) -> Option<Revision> {
    let lines = headers.get_all(header::IF_MATCH).filter_map(|value| value.to_str().ok());
    let versions = lines.flat_map(|line| line.split(',')).filter_map(|tag| version(tag.trim()));
    versions.min_by_key(|version| Some(*version) != current)
}

/// Parses an entity tag. A weak tag is accepted, because a proxy that compresses a response marks
/// its tag as weak, although it still names the same version.
fn version(tag: &str) -> Option<Revision> {
    let tag = tag.strip_prefix("W/").unwrap_or(tag);
    digits(tag.strip_prefix('"')?.strip_suffix('"')?).map(Revision)
}
