//! Durations in Go's syntax (`300ms`, `1h30m`), as flags, configuration files and CEL use them.
//!
//! ```
//! let timeout = api::duration::parse("90s").unwrap();
//! assert_eq!(api::duration::format(timeout), "1m30s");
//! ```

use std::time::Duration;

use jiff::SignedDuration;
use serde::{Deserialize as _, Deserializer, de};

const MAX_TEXT: usize = 200;

/// Parses a duration that is not negative.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    parse_signed(text)?.try_into().ok()
}

/// [`parse`] as the value parser of a flag.
///
/// # Errors
/// A message with examples of the syntax.
pub fn parse_flag(text: &str) -> Result<Duration, String> {
    parse(text).ok_or_else(|| format!("{text:?} is not a valid duration, such as 10s or 1m30s"))
}

/// [`parse_flag`] for the flags that also accept ISO 8601 and units in words (`2 hours`).
///
/// # Errors
/// As [`parse_flag`].
pub fn parse_lenient_flag(text: &str) -> Result<Duration, String> {
    let in_words = || text.parse::<SignedDuration>().ok()?.try_into().ok();
    parse_flag(text).or_else(|error| in_words().ok_or(error))
}

/// Deserializes an optional duration, for `#[serde(deserialize_with)]`.
///
/// # Errors
/// As [`parse_flag`].
pub fn deserialize_optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    Option::<String>::deserialize(from)?.map(|text| parse_flag(&text).map_err(de::Error::custom)).transpose()
}

/// Parses a duration as `time.ParseDuration` does.
#[must_use]
pub fn parse_signed(text: &str) -> Option<SignedDuration> {
    if text.len() > MAX_TEXT {
        return None;
    }
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(SignedDuration::ZERO);
    }
    if rest.is_empty() {
        return None;
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(rest.len());
        let (number, unit) = rest.split_at(end);
        let end = unit.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(unit.len());
        let (unit, after) = unit.split_at(end);
        let nanos: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return None;
        }
        let whole: i128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        total = total.checked_add(whole.checked_mul(nanos)?)?;
        let fraction = &fraction[..fraction.len().min(15)];
        if !fraction.is_empty() {
            let scale = 10_i128.pow(u32::try_from(fraction.len()).ok()?);
            total = total.checked_add(fraction.parse::<i128>().ok()? * nanos / scale)?;
        }
        rest = after;
    }
    let nanos = i64::try_from(if is_negative { -total } else { total }).ok()?;
    Some(SignedDuration::from_nanos(nanos))
}

/// Formats a duration as `Duration.String` does: `313ms`, `1h2m3.5s`.
#[must_use]
pub fn format(duration: Duration) -> String {
    format_nanos(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// [`format()`] for signed nanoseconds.
#[must_use]
pub fn format_nanos(nanos: i64) -> String {
    const MINUTE: u64 = 60_000_000_000;
    let sign = if nanos < 0 { "-" } else { "" };
    let total = nanos.unsigned_abs();
    let (digits, unit) = match total {
        1..1_000 => (0, "ns"),
        1_000..1_000_000 => (3, "µs"),
        1_000_000..1_000_000_000 => (6, "ms"),
        _ => (9, "s"),
    };
    let scale = 10_u64.pow(digits);
    let rest = format!("{}.{:02$}", total % MINUTE / scale, total % scale, digits as usize);
    let rest = rest.trim_end_matches('0').trim_end_matches('.');
    match (total / MINUTE / 60, total / MINUTE % 60) {
        (0, 0) => format!("{sign}{rest}{unit}"),
        (0, minutes) => format!("{sign}{minutes}m{rest}{unit}"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{rest}{unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_as_go_does() {
        for (nanos, text) in [
            (0, "0s"),
            (10, "10ns"),
            (1_500, "1.5µs"),
            (310_000_000, "310ms"),
            (90_000_000_000, "1m30s"),
            (1_500_000_000, "1.5s"),
            (3_600_000_000_000, "1h0m0s"),
            (-1_000_000_000, "-1s"),
        ] {
            assert_eq!(format_nanos(nanos), text);
        }
    }

    #[test]
    fn parses_as_go_does() {
        for (text, millis) in
            [("10s", 10_000), ("1m30s", 90_000), ("250ms", 250), ("1.5h", 5_400_000), ("0", 0), ("2000us", 2)]
        {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "10", "s", "1d", "-1s", "2 hours", "5000000000000000h5000000000000000h"] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(parse_lenient_flag("2 hours"), Ok(Duration::from_hours(2)));
    }
}
