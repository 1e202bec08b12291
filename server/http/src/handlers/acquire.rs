//! `POST /v1/acquire-lock`

use crate::answer::{self, Answer, Answered};
use crate::request::head::{Head, IDEMPOTENCY_KEY};
use crate::request::{Request, ignored};
use crate::{admission, from_wire, to_wire};
use leasehold_wire::{self as wire, Invalid};
use std::borrow::Cow;

pub(crate) async fn post(request: Request) -> Answered {
    let shape: wire::Acquire<'_> = wire::parse(&request.body)?;
    let key = idempotency_key(&request.head, shape.request_id.as_deref())?;
    let (command, mut wait_ms) = from_wire::acquire(shape, key.as_deref(), &request.rules())?;
    let mut warnings = ignored::in_acquire(&command);
    let max = request.app.settings.proxied_wait_ms_max;
    if wait_ms > max && request.head.is_proxied() {
        warnings.push(format!(
            "`wait_ms` {wait_ms} is shortened to {max} behind a proxy: to wait longer, repeat \
             the request with `request_id` and `keep_place`"
        ));
        wait_ms = max;
    }
    let answered = admission::acquire(&request, command, wait_ms).await.map(|granted| {
        request.app.telemetry.granted(&granted, request.call.received.elapsed());
        let answer = Answer::json(&to_wire::granted(&granted));
        answer.with_token(to_wire::fencing_token(&granted.grant)).at(granted.revision)
    });
    answer::with_warnings(answered, warnings)
}

/// The header that is the same thing as `request_id`. Quotes around it are not part of the id,
/// unless the id in the body has them too.
pub(crate) fn idempotency_key<'h>(
    head: &'h Head,
    in_body: Option<&str>,
) -> Result<Option<Cow<'h, str>>, Invalid> {
    const NAME: &str = "Idempotency-Key";
    let mut values = head.all(IDEMPOTENCY_KEY);
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Invalid::field(NAME, "stands there more than once", "one value"));
    }
    let text = std::str::from_utf8(value.as_bytes());
    let text = text.map_err(|_| Invalid::field(NAME, "is not UTF-8", "UTF-8"))?;
    let unquoted = unquote(text).filter(|_| in_body != Some(text));
    Ok(Some(unquoted.map_or(Cow::Borrowed(text), Cow::Owned)))
}

/// The content of a quoted string. `\"` and `\\` are the only escapes.
fn unquote(text: &str) -> Option<String> {
    let mut rest = text.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut content = String::new();
    while let Some(next) = rest.next() {
        content.push(match next {
            '\\' => rest.next().filter(|escaped| matches!(escaped, '"' | '\\'))?,
            '"' => return None,
            plain => plain,
        });
    }
    Some(content)
}
