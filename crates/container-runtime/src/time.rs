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

/// Formats a duration for a message: as Go does, truncated to milliseconds.
#[must_use]
pub fn go_duration(duration: std::time::Duration) -> String {
    api::duration::format(std::time::Duration::new(duration.as_secs(), duration.subsec_millis() * 1_000_000))
}

#[doc(hidden)]
pub use api::duration::parse as parse_go_duration;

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
