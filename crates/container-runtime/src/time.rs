//! Wall and monotonic clocks for code that does IO. Pure functions take the time as an argument.

use std::time::Instant;

use daemon::clock::{Clock as _, SystemClock};
use jiff::Timestamp;

/// The time of day.
#[must_use]
pub fn now() -> Timestamp {
    SystemClock.now()
}

/// A time that never goes back.
#[must_use]
pub fn monotonic() -> Instant {
    SystemClock.monotonic()
}

/// The time from `earlier` to `later`; nothing if it is not later.
#[must_use]
pub fn elapsed(earlier: Timestamp, later: Timestamp) -> std::time::Duration {
    std::time::Duration::try_from(later.duration_since(earlier)).unwrap_or_default()
}

/// A duration as Go prints it, which is how upstream's messages have it, to the
/// millisecond: `313ms`, `1.594s`, `2m0.5s`.
#[must_use]
pub fn go_duration(duration: std::time::Duration) -> String {
    let millis = duration.as_millis();
    if millis == 0 {
        return "0s".to_owned();
    }
    if millis < 1000 {
        return format!("{millis}ms");
    }
    let (hours, minutes) = (millis / 3_600_000, millis / 60_000 % 60);
    let fraction = format!("{:03}", millis % 1000);
    let fraction = fraction.trim_end_matches('0');
    let seconds = match (millis / 1000 % 60, fraction) {
        (whole, "") => format!("{whole}s"),
        (whole, fraction) => format!("{whole}.{fraction}s"),
    };
    match (hours, minutes) {
        (0, 0) => seconds,
        (0, _) => format!("{minutes}m{seconds}"),
        _ => format!("{hours}h{minutes}m{seconds}"),
    }
}

/// Reads a duration as Go writes it: `1h30m`, `1.5s`, `300ms`.
#[must_use]
pub fn parse_go_duration(text: &str) -> Option<std::time::Duration> {
    let mut total = 0.0;
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }
    if rest == "0" {
        return Some(std::time::Duration::ZERO);
    }
    while !rest.is_empty() {
        let end = rest.find(|character: char| !character.is_ascii_digit() && character != '.')?;
        let number: f64 = rest[..end].parse().ok()?;
        let tail = &rest[end..];
        let end =
            tail.find(|character: char| character.is_ascii_digit() || character == '.').unwrap_or(tail.len());
        total += number
            * match &tail[..end] {
                "h" => 3600.0,
                "m" => 60.0,
                "s" => 1.0,
                "ms" => 1e-3,
                "us" | "µs" => 1e-6,
                "ns" => 1e-9,
                _ => return None,
            };
        rest = &tail[end..];
    }
    std::time::Duration::try_from_secs_f64(total).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{go_duration, parse_go_duration};

    #[test]
    fn durations_are_read() {
        for (text, expected) in [
            ("1h30m", Some(5400.0)),
            ("1.5s", Some(1.5)),
            ("300ms", Some(0.3)),
            ("0", Some(0.0)),
            ("", None),
            ("5", None),
            ("5x", None),
            ("s", None),
            ("-1s", None),
        ] {
            assert_eq!(parse_go_duration(text), expected.map(Duration::from_secs_f64), "{text}");
        }
    }

    #[test]
    fn durations_as_in_go() {
        for (millis, expected) in [
            (0, "0s"),
            (313, "313ms"),
            (1000, "1s"),
            (1594, "1.594s"),
            (7_260, "7.26s"),
            (120_500, "2m0.5s"),
            (3_600_000, "1h0m0s"),
        ] {
            assert_eq!(go_duration(Duration::from_millis(millis)), expected);
        }
    }
}
