//! Pages through grants without showing one twice.
//!
//! The API lists the live grants first, and then the ended ones. A grant that ends while somebody
//! pages is therefore listed again. So the dashboard's cursor also has the tokens that earlier pages
//! have shown as live, and later pages leave those out.
//!
//! That cursor is the API's, followed by the tokens, each after a `_`. A token is written in
//! hexadecimal, as its XOR with the one before. That is short, because their first bits are equal.

use super::prelude::*;
use crate::call::Call;
use api::GrantRecord;

/// Further tokens are not remembered, so that a proxy accepts the address. Some hundreds fit.
const CURSOR_BYTES_MAX: usize = 2_000;

/// Reads the page of grants that the browser's cursor selects.
pub(super) async fn list<'a>(cx: &Context<'_>, call: Call<'_>) -> Block<List<GrantRecord<'a>>> {
    let (cursor, mut shown) = read(cx.value("cursor"))?;
    let mut list = call.list_after::<GrantRecord<'a>>(cursor).await?;
    list.items.retain(|grant| !shown.contains(&grant.token));
    shown.extend(list.items.iter().filter(|it| it.ended_at.is_none()).map(|it| it.token));
    if let Some(next) = &mut list.next {
        let cursor = crate::message::find(&next.pairs, "cursor").unwrap_or_default();
        *next = next.with("cursor", write(cursor, &shown));
    }
    Ok(list)
}

fn read(text: &str) -> Block<(&str, Vec<u64>)> {
    let mut parts = text.split('_');
    let cursor = parts.next().unwrap_or_default();
    let mut tokens: Vec<u64> = Vec::new();
    for part in parts {
        let bits = u64::from_str_radix(part, 16).map_err(|_| {
            Failure::invalid("cursor", format!("`{text:.64}` is not a cursor of this list."))
        })?;
        tokens.push(bits ^ tokens.last().unwrap_or(&0));
    }
    Ok((cursor, tokens))
}

fn write(cursor: &str, tokens: &[u64]) -> String {
    let mut text = cursor.to_owned();
    for (token, before) in tokens.iter().zip([&0].into_iter().chain(tokens)) {
        if text.len() < CURSOR_BYTES_MAX {
            text += &format!("_{:x}", token ^ before);
        }
    }
    text
}
