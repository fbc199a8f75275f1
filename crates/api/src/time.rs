//! Times as the API writes them: RFC 3339 in UTC, whole seconds (`metav1.Time`)
//! or microseconds (`metav1.MicroTime`).

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// `0000-01-01T00:00:00Z`, the earliest time that RFC 3339 can express.
pub const EARLIEST: Timestamp = Timestamp::constant(-62_167_219_200, 0);

/// A hundred years: the longest timer. Adding it to an `Instant` cannot overflow.
pub const LONGEST_WAIT: Duration = Duration::from_hours(100 * 365 * 24);

/// A user's count of seconds as a duration between zero and [`LONGEST_WAIT`].
#[must_use]
pub fn seconds(count: impl Into<i128>) -> Duration {
    Duration::from_secs(u64::try_from(count.into().max(0)).unwrap_or(u64::MAX)).min(LONGEST_WAIT)
}

/// `time` plus a user's count of seconds, saturating at the times that the API can express.
#[must_use]
pub fn add_seconds(time: Timestamp, count: i64) -> Timestamp {
    let limit = if count < 0 { EARLIEST } else { Timestamp::MAX };
    time.checked_add(SignedDuration::from_secs(count)).unwrap_or(limit).max(EARLIEST)
}

/// `metav1.Time`: `2026-01-31T10:00:00Z`.
#[must_use]
pub fn format(time: Timestamp) -> String {
    time.max(EARLIEST).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// `metav1.MicroTime`: `2026-01-31T10:00:00.000000Z`.
#[must_use]
pub fn format_micro(time: Timestamp) -> String {
    time.max(EARLIEST).strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

/// Reads RFC 3339 with any offset; `None` for a time before [`EARLIEST`].
#[must_use]
pub fn parse(text: &str) -> Option<Timestamp> {
    text.parse().ok().filter(|time| *time >= EARLIEST)
}

/// [`parse`] for stored objects, in which release 0.1.0 wrote negative years
/// (`-001-12-31T23:00:00Z`). Those are read as [`EARLIEST`].
#[must_use]
pub fn parse_stored(text: &str) -> Option<Timestamp> {
    parse(text).or_else(|| has_negative_year(text).then_some(EARLIEST))
}

/// Whether a text is a time that only [`parse_stored`] reads.
#[must_use]
pub fn has_negative_year(text: &str) -> bool {
    text.strip_prefix('-').and_then(|rest| rest.split_once('-')).is_some_and(|(year, rest)| {
        matches!(year.len(), 3 | 4) && year.parse::<u16>().is_ok() && parse(&format!("2000-{rest}")).is_some()
    })
}

/// An age as kubectl shows it: `5s`, `3m20s`, `2h`, `4d3h`, `1y20d`, following
/// `k8s.io/apimachinery/pkg/util/duration.HumanDuration`. Negative ages up to
/// two seconds are `0s`, older ones `<invalid>`.
#[must_use]
pub fn human_duration(seconds: i64) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    let two = |big: i64, big_unit: &str, small: i64, small_unit: &str| {
        if small == 0 { format!("{big}{big_unit}") } else { format!("{big}{big_unit}{small}{small_unit}") }
    };
    match seconds {
        i64::MIN..-1 => "<invalid>".into(),
        -1..0 => "0s".into(),
        0..120 => format!("{seconds}s"),
        _ if seconds < 10 * MINUTE => two(seconds / MINUTE, "m", seconds % MINUTE, "s"),
        _ if seconds < 3 * HOUR => format!("{}m", seconds / MINUTE),
        _ if seconds < 8 * HOUR => two(seconds / HOUR, "h", seconds / MINUTE % 60, "m"),
        _ if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        _ if seconds < 8 * DAY => two(seconds / DAY, "d", seconds / HOUR % 24, "h"),
        _ if seconds < 2 * 365 * DAY => format!("{}d", seconds / DAY),
        _ if seconds < 8 * 365 * DAY => two(seconds / DAY / 365, "y", seconds / DAY % 365, "d"),
        _ => format!("{}y", seconds / DAY / 365),
    }
}

#[doc(hidden)]
pub use crate::released::in_time::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_read_as_kubectls() {
        let table = [
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (600, "10m"),
            (3 * 3600, "3h"),
            (3 * 3600 + 60, "3h1m"),
            (8 * 3600 + 60, "8h"),
            (48 * 3600, "2d"),
            (49 * 3600, "2d1h"),
            (8 * 86400, "8d"),
            (730 * 86400, "2y"),
            (731 * 86400, "2y1d"),
            (-5, "<invalid>"),
        ];
        for (seconds, text) in table {
            assert_eq!(human_duration(seconds), text);
        }
    }

    #[test]
    fn extreme_times_stay_expressible() {
        assert_eq!(parse("0000-01-01T00:00:00+01:00"), None);
        assert_eq!(parse_stored("-001-12-31T23:00:00Z"), Some(EARLIEST));
        assert_eq!(parse_stored("-001-x"), None);
        assert_eq!(format(Timestamp::MIN), "0000-01-01T00:00:00Z");
        for count in [i64::MIN, -100_000_000_000, 1_000_000_000_000, i64::MAX] {
            assert!(parse(&format(add_seconds(Timestamp::UNIX_EPOCH, count))).is_some(), "{count}");
        }
        assert_eq!(
            (seconds(-1), seconds(7), seconds(u64::MAX)),
            (Duration::ZERO, Duration::from_secs(7), LONGEST_WAIT)
        );
    }

    #[test]
    fn timers_are_capped_at_a_hundred_years() {
        let limit = LONGEST_WAIT.as_secs();
        assert_eq!([limit - 1, limit + 1].map(|count| seconds(count).as_secs()), [limit - 1, limit]);
    }

    #[test]
    fn times_are_written_in_utc() {
        let time = parse("2026-01-31T12:00:00.123456+02:00").expect("valid");
        assert_eq!(format(time), "2026-01-31T10:00:00Z");
        assert_eq!(format_micro(time), "2026-01-31T10:00:00.123456Z");
    }
}
