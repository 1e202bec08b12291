//! The storage side: real PostgreSQL, real Redis and a real HTTP server refuse a stale token.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "counts are part of what is shown")]

mod conformance;
mod postgres;
mod proxy;
mod redis;
mod story;

/// `long` in the full tier, `short` otherwise.
fn by_tier<T>(short: T, long: T) -> T {
    if std::env::var_os("LEASEHOLD_FULL").is_some() { long } else { short }
}
