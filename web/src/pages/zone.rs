//! The form that sets the reader's time zone.

use super::prelude::*;
use crate::zone::Zone;

#[derive(Template)]
#[template(path = "zone.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    back: Link,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let read = async {
        let name = cx.required("zone")?;
        let detail = format!("`{name:.64}` is not a time zone. Try `UTC` or `America/New_York`.");
        Zone::named(name).ok_or_else(|| Failure::invalid("zone", detail))
    };
    let back = super::next_page(cx);
    match cx.run_if_posted(read).await {
        Some(zone) => Ok(cx.done(back, Notice::ZoneSet)?.with("set-cookie", zone.cookie())),
        None => cx.page(Page { cx, back }),
    }
}
