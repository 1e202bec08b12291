//! Test sizes: short by default, long if `LEASEHOLD_FULL` is set.

/// Chooses the value for the current tier.
pub fn by_tier<T>(quick: T, full: T) -> T {
    if std::env::var_os("LEASEHOLD_FULL").is_some() { full } else { quick }
}

/// Like [`by_tier`], but a number in the environment `variable` takes precedence.
pub fn rounds(variable: &str, quick: u64, full: u64) -> u64 {
    let Ok(text) = std::env::var(variable) else { return by_tier(quick, full) };
    let count = text.parse().ok().filter(|count| *count > 0);
    count.unwrap_or_else(|| panic!("{variable}={text} is not a number above 0"))
}
