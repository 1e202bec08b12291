//! Durations as people write them: `500ms`, `10s`, `1.5s`, `1m30s`.

use std::time::Duration;

const UNITS: &[(&str, u64)] =
    &[("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
const FORM: &str = "the duration is not valid: write each number with one of the units ms, s, m, h \
                    and d, the largest first: 500ms, 1.5s, 1m30s, 2h, 1d";
const TOO_LONG: &str = "the duration is too long";

/// Parses a duration. Refuses a plain number, because a wrong guess at its unit could cost a lock.
pub fn duration(text: &str) -> Result<Duration, String> {
    let numeric = |c: char| c.is_ascii_digit() || c == '.';
    if text.chars().all(numeric) && text.parse::<f64>().is_ok() {
        return Err(format!("{text} needs a unit: write {text}s for seconds or {text}ms"));
    }
    let (mut rest, mut units, mut total) = (text, UNITS, 0_u64);
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !numeric(c)).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(numeric).unwrap_or(after.len()));
        let at = units.iter().position(|(name, _)| *name == unit).ok_or(FORM)?;
        total = total.checked_add(milliseconds(number, units[at].1)?).ok_or(TOO_LONG)?;
        if after.is_empty() {
            return Ok(Duration::from_millis(total));
        }
        // Only smaller units may follow, because `1m30m` is probably a typing error. `UNITS` is
        // sorted from small to large.
        (rest, units) = (after, &units[..at]);
    }
}

/// Converts a decimal number of units to milliseconds. It uses integers, so that nothing is
/// rounded.
fn milliseconds(number: &str, unit_ms: u64) -> Result<u64, &'static str> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || fraction.contains('.') {
        return Err(FORM);
    }
    let scale = fraction.bytes().try_fold(1_u128, |scale, _| scale.checked_mul(10));
    let digits = format!("{whole}{fraction}").parse::<u128>().ok();
    let scaled = digits.and_then(|digits| digits.checked_mul(unit_ms.into()));
    let (scaled, scale) = scaled.zip(scale).ok_or(TOO_LONG)?;
    if !scaled.is_multiple_of(scale) {
        return Err("the duration must be a whole number of milliseconds");
    }
    u64::try_from(scaled / scale).map_err(|_| TOO_LONG)
}
