//! Recognises the error with which a fence refuses a stale token. A *fence* is a check in the
//! storage that rejects a token below the highest one that it has seen.
//!
//! This crate does not depend on the PostgreSQL and Redis drivers, so it can only match the text of
//! their errors.

use std::error::Error;

/// How many errors of a chain of sources are examined. The chain could be a cycle.
const SOURCES_MAX: usize = 32;

/// Whether this error, or one of its sources, says that Leasehold's fence for PostgreSQL or for
/// Redis has seen a higher token. Never retry such a write: somebody else has got the lock since.
#[must_use]
pub fn is_stale_token(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source())
        .take(SOURCES_MAX)
        .map(ToString::to_string)
        .any(|text| is_from_postgres(&text) || is_from_redis(&text))
}

/// Matches the message of Leasehold's fence for PostgreSQL. The whole message must match, because
/// other errors quote a statement's values, which could contain the same words.
fn is_from_postgres(text: &str) -> bool {
    let text = text.split_once("\nDETAIL: ").map_or(text, |(message, _)| message);
    let message = match text.split_once(": ") {
        // Skip any single word as the severity, because PostgreSQL translates `ERROR`.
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

/// Matches the `STALETOKEN` reply of Leasehold's Redis library. Drivers differ in the punctuation
/// that they put around that code.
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
