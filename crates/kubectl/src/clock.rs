//! The time, read in one place; everything that computes with it takes it.

use std::time::Duration;

use jiff::Timestamp;

use crate::error::Error;

/// The time now.
#[expect(clippy::disallowed_methods, reason = "a command line has no daemon's clock; this is its only one")]
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

/// How long ago a time of the API is, as kubectl shows ages.
pub(crate) fn age(text: &str, now: Timestamp) -> String {
    match api::time::parse(text) {
        Some(then) => api::time::human_duration(now.as_second() - then.as_second()),
        None => "<unknown>".into(),
    }
}

/// When a wait that may last this long is over; zero is for ever.
pub(crate) fn deadline(limit: Duration) -> Option<tokio::time::Instant> {
    (!limit.is_zero()).then(|| tokio::time::Instant::now() + limit)
}

/// A duration as flags take it: `30s`, `1m30s`, `2h`, or bare seconds.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, Error> {
    if text.is_empty() {
        return Ok(Duration::ZERO);
    }
    text.parse().map(Duration::from_secs).or_else(|_| api::duration::parse_flag(text)).map_err(Error::message)
}

/// Waits for a condition. A zero timeout is unlimited.
pub(crate) async fn within(
    timeout: Duration,
    wait: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    if timeout.is_zero() {
        return wait.await;
    }
    tokio::time::timeout(timeout, wait)
        .await
        .map_err(|_| Error::message("timed out waiting for the condition"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read() {
        for (text, millis) in
            [("30s", 30_000), ("1m30s", 90_000), ("2h", 7_200_000), ("5", 5_000), ("1.5s", 1_500)]
        {
            assert_eq!(parse_duration(text).expect(text).as_millis(), millis);
        }
        assert!(parse_duration("soon").is_err());
        assert!(parse_duration("3y").is_err());
    }

    #[test]
    fn ages_are_told() {
        let now = api::time::parse("2026-01-01T00:10:00Z").expect("time");
        assert_eq!(age("2026-01-01T00:05:00Z", now), "5m");
        assert_eq!(age("", now), "<unknown>");
    }
}
