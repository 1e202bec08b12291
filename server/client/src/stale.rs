//! Recognises a fence's refusal of a stale token. Without a dependency on the drivers, only the
//! text of their errors can be read.

use std::error::Error;

/// A chain of sources can be a cycle.
const SOURCES_MAX: usize = 32;

/// Whether this error, or one of its sources, says that the PostgreSQL kit or the Redis library has
/// seen a higher token. Never retry such a write: somebody else has got the lock since.
#[must_use]
pub fn is_stale_token(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source())
        .take(SOURCES_MAX)
        .map(ToString::to_string)
        .any(|text| is_from_postgres(&text) || is_from_redis(&text))
}

/// The whole message must match, since other errors quote the values of a statement.
fn is_from_postgres(text: &str) -> bool {
    let text = text.split_once("\nDETAIL: ").map_or(text, |(message, _)| message);
    let message = match text.split_once(": ") {
        // The server translates the severity.
        Some((severity, message)) if !severity.contains(' ') => message,
        _ => text,
    };
    tokens_in(message).is_some_and(|(token, highest)| token < highest)
}

fn tokens_in(message: &str) -> Option<(u64, u64)> {
    let (token, rest) = message.strip_prefix("token ")?.split_once(" of \"")?;
    let (_, highest) = rest.rsplit_once("\" is stale: the highest one seen is ")?;
    Some((token.parse().ok()?, highest.parse().ok()?))
}

fn is_from_redis(text: &str) -> bool {
    if text.starts_with("Pipeline failure") {
        return text.split(", error: ").any(is_stale_reply);
    }
    is_stale_reply(text)
}

/// Drivers differ in the punctuation around the code.
fn is_stale_reply(text: &str) -> bool {
    text.split_once(' ').is_some_and(|(code, detail)| {
        code.trim_matches(['"', ':']) == "STALETOKEN"
            && detail.starts_with(r#"{"code":"stale_token","#)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    const MESSAGE: &str = r#"token 33 of "a: b" is stale: the highest one seen is 34"#;
    const DETAIL: &str = r#"{"code":"stale_token","resource":"a","token":33,"highest_token":34}"#;

    #[derive(Debug, thiserror::Error)]
    #[error("db error")]
    struct Wrapped(#[source] io::Error);

    #[test]
    fn only_the_refusal_itself_counts() {
        for (text, is_stale) in [
            (MESSAGE.to_owned(), true),
            (format!("ERROR: {MESSAGE}\nDETAIL: {DETAIL}\nHINT: Give up"), true),
            (format!("STALETOKEN {DETAIL}"), true),
            (format!("\"STALETOKEN\": {DETAIL}"), true),
            (format!("Pipeline failure: [(Index 1, error: \"STALETOKEN\": {DETAIL})]"), true),
            (format!("ERROR: invalid input syntax for type bigint: \"{MESSAGE}\""), false),
            (format!("ERR unknown command STALETOKEN {DETAIL}"), false),
            (r#"TOKENUSED {"code":"token_used","resource":"STALETOKEN"}"#.to_owned(), false),
            ("flight LH001 is full".to_owned(), false),
        ] {
            let error = io::Error::other(text.clone());
            assert_eq!(is_stale_token(&error), is_stale, "{text}");
            assert_eq!(is_stale_token(&Wrapped(error)), is_stale, "{text}");
        }
    }
}
