//! Times and lengths of time.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use crate::run::{Outcome, failed};
use crate::value::Value;

/// A duration in seconds, as CEL writes it.
pub(super) fn seconds(duration: SignedDuration) -> String {
    let nanos = duration.as_nanos();
    let sign = if nanos < 0 { "-" } else { "" };
    let (whole, rest) = (nanos.unsigned_abs() / 1_000_000_000, nanos.unsigned_abs() % 1_000_000_000);
    if rest == 0 {
        return format!("{sign}{whole}s");
    }
    let fraction = format!("{rest:09}");
    format!("{sign}{whole}.{}s", fraction.trim_end_matches('0'))
}

pub(super) fn call(name: &str, args: &[Value]) -> Option<Outcome> {
    let zone = match args {
        [Value::Duration(duration)] => return of_duration(name, *duration),
        [Value::Timestamp(_)] => Ok(TimeZone::UTC),
        [Value::Timestamp(_), Value::Text(name)] => zone(name),
        _ => return None,
    };
    let Some(Value::Timestamp(time)) = args.first() else { return None };
    match zone {
        Ok(zone) => of_time(name, *time, zone).map(|number| Ok(Value::Int(number))),
        Err(why) => Some(failed(why)),
    }
}

/// A zone by its name, or by its distance such as `-08:00`.
fn zone(name: &str) -> Result<TimeZone, String> {
    let unknown = || format!("unknown time zone {name}");
    let Some((hours, minutes)) = name.split_once(':') else {
        return if name == "UTC" { Ok(TimeZone::UTC) } else { TimeZone::get(name).map_err(|_| unknown()) };
    };
    let hours_of: i32 = hours.parse().map_err(|_| unknown())?;
    let minutes: i32 = minutes.parse().map_err(|_| unknown())?;
    let minutes = if hours.starts_with('-') { -minutes } else { minutes };
    let seconds = hours_of.checked_mul(3600).and_then(|of| of.checked_add(minutes.checked_mul(60)?));
    let offset = seconds.and_then(|seconds| Offset::from_seconds(seconds).ok()).ok_or_else(unknown)?;
    Ok(TimeZone::fixed(offset))
}

fn of_time(name: &str, time: Timestamp, zone: TimeZone) -> Option<i64> {
    let at = time.to_zoned(zone);
    Some(match name {
        "getFullYear" => at.year().into(),
        "getMonth" => i64::from(at.month()) - 1,
        "getDayOfYear" => i64::from(at.day_of_year()) - 1,
        "getDayOfMonth" => i64::from(at.day()) - 1,
        "getDate" => at.day().into(),
        "getDayOfWeek" => at.weekday().to_sunday_zero_offset().into(),
        "getHours" => at.hour().into(),
        "getMinutes" => at.minute().into(),
        "getSeconds" => at.second().into(),
        "getMilliseconds" => at.millisecond().into(),
        _ => return None,
    })
}

fn of_duration(name: &str, duration: SignedDuration) -> Option<Outcome> {
    Some(Ok(Value::Int(match name {
        "getHours" => duration.as_hours(),
        "getMinutes" => duration.as_mins(),
        "getSeconds" => duration.as_secs(),
        "getMilliseconds" => i64::try_from(duration.as_millis()).unwrap_or(i64::MAX),
        _ => return None,
    })))
}
