//! systemd's calendar expressions, such as `daily` and `Mon 03:00`.

use anyhow::Context as _;
use jiff::Timestamp;

use crate::os::program;

/// The next time that matches an expression, which is read in this host's time zone.
pub(crate) fn next_elapse(expression: &str) -> anyhow::Result<Timestamp> {
    let output = program::run("systemd-analyze", &["calendar", "--", expression])
        .with_context(|| format!("{expression:?} is not a systemd calendar expression"))?;
    parse(&output).with_context(|| format!("the calendar expression {expression:?} has no future time"))
}

/// systemd omits the line in UTC only if local time equals UTC all year, whatever the zone is called.
fn parse(output: &str) -> Option<Timestamp> {
    let field = |label: &str| output.lines().find_map(|line| line.trim().strip_prefix(label));
    let mut words = field("(in UTC):").or_else(|| field("Next elapse:"))?.split_whitespace().skip(1);
    let (date, time) = (words.next()?, words.next()?);
    format!("{date}T{time}Z").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_elapse_is_read_in_every_time_zone() {
        let expected = "2026-12-28T02:00:00Z".parse().ok();
        let form = "Normalized form: Mon 2026-12-21 02:00:00 UTC\n";
        for (elapse, expected) in [
            ("    Next elapse: Mon 2026-12-28 02:00:00 UTC\n       From now: 7h left\n", expected),
            (
                "    Next elapse: Mon 2026-12-28 03:00:00 CET\n   (in UTC): Mon 2026-12-28 02:00:00 UTC\n",
                expected,
            ),
            ("    Next elapse: Mon 2026-12-28 02:00:00 GMT\n       From now: 7h left\n", expected),
            ("    Next elapse: never\n", None),
        ] {
            assert_eq!(parse(&format!("{form}{elapse}")), expected, "{elapse}");
        }
    }
}
