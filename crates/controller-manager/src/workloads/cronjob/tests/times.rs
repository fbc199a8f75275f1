//! When a cron job's times come.

use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::schedule::Schedule;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use reconcile::{Plan, Reconciler as _};
use serde_json::{Value, json};

use super::super::due::due;
use super::super::{CronJobs, plan};
use super::{cron_job, minutes, observed, plan_at, shape};
use crate::testing::{SetClock, context, now};

#[test]
fn times_are_served_late_but_not_later_than_the_deadline() {
    const HOURLY: &str = "0 * * * *";
    const EVERY: &str = "@every 1h";
    const ON_WORKDAYS: &str = "30 6-16/4 * * 1-5";
    const ON_MORNINGS: &str = "30 10,11,12 * * 1-5";
    let time =
        |text: &str| -> Timestamp { format!("2016-{}Z", text.replace(' ', "T")).parse().expect("a time") };
    // Schedule, deadline, created or last served (in brackets), now; the time that is served (`!`:
    // with a warning), and the seconds until the next.
    let table = [
        (HOURLY, None, "05-19 09:59:00", "05-19 09:59:00", "", 60),
        (HOURLY, None, "05-19 09:59:00", "05-19 10:01:00", "05-19 10:00:00", 3540),
        (HOURLY, Some(10), "05-19 09:59:00", "05-19 10:12:00", "", 2880),
        (HOURLY, Some(1_000_000), "05-19 09:59:00", "05-19 10:01:00", "05-19 10:00:00", 3540),
        (HOURLY, None, "(05-19 10:00:00)", "05-19 10:01:00", "", 3540),
        (HOURLY, None, "(05-19 09:01:00)", "05-26 10:00:00", "!05-26 10:00:00", 3600),
        (HOURLY, Some(1_000_000), "(05-19 09:01:00)", "05-26 10:00:00", "!05-26 10:00:00", 3600),
        (HOURLY, Some(7200), "(05-19 09:01:00)", "05-26 10:00:00", "05-26 10:00:00", 3600),
        (HOURLY, Some(10), "(05-19 09:01:00)", "05-26 10:00:00", "05-26 10:00:00", 3600),
        (EVERY, None, "05-19 09:59:00", "05-19 10:00:00", "", 3540),
        (EVERY, None, "05-19 08:59:00", "05-19 09:59:00", "05-19 09:59:00", 3600),
        (EVERY, Some(10), "05-19 08:59:00", "05-19 09:59:11", "", 3589),
        (EVERY, Some(1_000_000), "05-19 08:59:00", "05-19 09:59:09", "05-19 09:59:00", 3591),
        (EVERY, None, "(05-19 09:59:00)", "05-19 11:00:00", "05-19 10:59:00", 3540),
        (EVERY, None, "(05-19 10:01:00)", "05-26 10:00:00", "!05-26 09:01:00", 60),
        (EVERY, Some(10), "(05-19 10:01:00)", "05-26 10:01:11", "", 3589),
        (ON_WORKDAYS, None, "(05-19 10:30:00)", "05-20 10:31:00", "05-20 10:30:00", 14340),
        (ON_MORNINGS, None, "(05-19 10:30:00)", "05-20 16:30:00", "", 66 * 3600),
        ("0 12 * * 4", None, "(05-19 12:00:00)", "06-07 11:30:00", "06-02 12:00:00", 174_600),
        ("0 12 * * 5", None, "05-19 10:00:00", "05-19 16:00:00", "", 20 * 3600),
    ];
    for (schedule, deadline, since, now, served, wakes) in table {
        let last = since.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
        let cron_job = cron_job(json!({
            "metadata": {"creationTimestamp": api::time::format(time(last.unwrap_or(since)))},
            "spec": {"schedule": schedule, "startingDeadlineSeconds": deadline},
            "status": {"lastScheduleTime": last.map(|last| api::time::format(time(last)))},
        }));
        let plan = plan_at(&cron_job, vec![], time(now));
        let created = |served: &str| format!("create c-{}", time(served).as_second() / 60);
        let expected = match served.strip_prefix('!') {
            Some(served) => vec!["TooManyMissedTimes".to_owned(), created(served)],
            None if served.is_empty() => vec![],
            None => vec![created(served)],
        };
        assert_eq!(shape(&plan), expected, "{schedule} {deadline:?} since {since} at {now}");
        let next = Duration::from_secs(wakes) + Duration::from_millis(100);
        assert_eq!(plan.wake_after, Some(next), "{schedule} {deadline:?} since {since} at {now}");
    }
}

#[test]
fn a_new_schedule_makes_up_for_nothing() {
    let planned = |rescheduled: &str| {
        let mut observed = observed(&cron_job(json!({})), vec![]);
        observed.rescheduled = Some(rescheduled.parse().expect("a time"));
        let plan = Plan::from(plan::plan(&observed, now() + SignedDuration::from_secs(30)));
        (shape(&plan), plan.wake_after)
    };
    let next = Some(Duration::from_millis(3_570_100));
    assert_eq!(planned("2026-11-23T12:00:20Z"), (vec![], next));
    assert_eq!(planned("2026-11-23T11:59:20Z"), (vec![format!("create c-{}", minutes())], next));
}

#[test]
fn a_change_of_the_schedule_is_noticed() {
    let context = context();
    let cron_jobs = context.caches.cron_jobs();
    let reconciler = CronJobs {
        cron_jobs: Arc::clone(&cron_jobs),
        jobs: context.caches.jobs(),
        zone: TimeZone::UTC,
        clock: Arc::new(SetClock(now().into())),
        schedules: parking_lot::Mutex::default(),
    };
    let seen = |changes: Value| {
        cron_jobs.insert(cron_job(changes));
        reconciler.observe(&ObjectKey::new("ns", "c")).expect("it is there").rescheduled
    };
    assert_eq!(seen(json!({})), None, "whoever starts knows of no change");
    assert_eq!(seen(json!({"spec": {"suspend": true}})), None);
    assert_eq!(seen(json!({"spec": {"schedule": "1 * * * *"}})), Some(now()));
    assert_eq!(
        seen(json!({"spec": {"schedule": "1 * * * *", "suspend": true}})),
        Some(now()),
        "it stays known"
    );
}

#[test]
fn the_latest_time_is_found_without_listing_all() {
    // Minutes after ten on a Thursday: created, last served, now, the latest time that has come.
    let table: [(&str, i64, Option<i64>, i64, Option<i64>); 9] = [
        ("0 * * * *", 0, None, 0, None),
        ("0 * * * *", 0, None, 61, Some(60)),
        ("0 * * * *", 1, None, 301, Some(300)),
        ("*/5 * * * *", 0, Some(30), 31, None),
        ("30 6-16/4 * * 1-5", 0, Some(30), 24 * 60 + 31, Some(24 * 60 + 30)),
        ("30 6-16/4 * * 1-5", 0, Some(30), 96 * 60 + 31, Some(96 * 60 + 30)),
        ("30 6-16/4 * * 1-5", 0, None, 24 * 60 + 31, Some(24 * 60 + 30)),
        // Upstream, too, guesses by the distance of the first two, and finds none here.
        ("30 10,11,12 * * 1-5", 0, Some(30), 30 * 60 + 30, None),
        ("@every 1h", -59, Some(1), 7 * 24 * 60, Some((6 * 24 + 23) * 60 + 1)),
    ];
    let ten: Timestamp = "2016-05-19T10:00:00Z".parse().expect("a time");
    let after = |minutes: i64| ten + SignedDuration::from_mins(minutes);
    for (schedule, created, served, now, expected) in table {
        let served = served.map(|minutes| api::time::format(after(minutes)));
        let cron_job = cron_job(json!({
            "metadata": {"creationTimestamp": api::time::format(after(created))},
            "spec": {"schedule": schedule}, "status": {"lastScheduleTime": served},
        }));
        let parsed = Schedule::parse(schedule, TimeZone::UTC).expect("a schedule");
        let found = due(&cron_job, &parsed, after(now), false).expect("it comes");
        assert_eq!(found.latest, expected.map(after), "{schedule} at {now}");
    }
}
