//! `POST /v1/acquire-lock`

use crate::answer::{self, Answer, Answered};
use crate::ask::Ask;
use crate::head::{Head, IDEMPOTENCY_KEY};
use crate::{from_wire, ignored, to_wire};
use leasehold_core::command::Acquire;
use leasehold_wire::{self as wire, Invalid};
use std::borrow::Cow;

pub(crate) async fn post(ask: Ask) -> Answered {
    let shape: wire::Acquire<'_> = wire::parse(&ask.body)?;
    let key = idempotency_key(&ask.head, shape.request_id.as_deref())?;
    let (asked, mut wait_ms) = from_wire::acquire(shape, key.as_deref(), &ask.rules())?;
    let mut warnings = ignored::in_acquire(&asked);
    let max = ask.app.settings.proxied_wait_ms_max;
    if wait_ms > max && ask.head.is_proxied() {
        warnings.push(format!(
            "`wait_ms` {wait_ms} is shortened to {max} behind a proxy: to wait longer, repeat \
             the request with `request_id` and `keep_place`"
        ));
        wait_ms = max;
    }
    answer::warned(acquire(&ask, asked, wait_ms).await, warnings)
}

async fn acquire(ask: &Ask, asked: Acquire, wait_ms: u64) -> Answered {
    let waiting = (wait_ms > 0).then(|| ask.app.metrics.waiting());
    let granted = ask.node().acquire(ask.call, asked, wait_ms).await?;
    drop(waiting);
    let answer = Answer::json(&to_wire::granted(&granted));
    Ok(answer.with_token(to_wire::fencing_token(&granted.grant)).at(granted.revision))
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
