//! `POST /v1/acquire-lock`

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::{Request, head, ignored};
use crate::{from_wire, to_wire};
use leasehold_wire::{self as wire};

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: wire::Acquire<'_> = wire::parse(&request.body)?;
    let key = head::idempotency_key(request.head, shape.request_id.as_deref())?;
    let (command, mut wait_ms) =
        from_wire::acquire(shape, key.as_deref(), &request.rules(&app.node))?;
    let mut warnings = ignored::in_acquire(&command);
    let max = app.settings.proxied_wait_ms_max;
    if wait_ms > max && head::is_proxied(request.head) {
        warnings.push(format!(
            "`wait_ms` {wait_ms} is shortened to {max} behind a proxy: to wait longer, repeat \
             the request with `request_id` and `keep_place`"
        ));
        wait_ms = max;
    }
    let answered = app.judge.acquire(request.call, command, wait_ms).await.map(|granted| {
        app.telemetry.granted(&granted, request.call.received.elapsed());
        let answer = Answer::json(&to_wire::granted(&granted));
        answer.with_token(to_wire::fencing_token(&granted.grant)).at(granted.revision)
    });
    answer::with_warnings(answered, warnings)
}
