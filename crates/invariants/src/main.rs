//! `check-invariants`: reads watch events as JSON lines, and prints the violations.
//! With `--paths` it prints the collections to watch instead.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use invariants::Event;
use serde_json::Value;

fn main() -> anyhow::Result<ExitCode> {
    let mut out = std::io::stdout().lock();
    match std::env::args().skip(1).collect::<Vec<_>>().join(" ").as_str() {
        "" => {
            let violations = invariants::check(read_events()?, &[]);
            violations.iter().try_for_each(|violation| writeln!(out, "{violation}"))?;
            return Ok(ExitCode::from(u8::from(!violations.is_empty())));
        }
        "--paths" => {
            for target in invariants::watched_resources() {
                let group =
                    if target.group.is_empty() { "api".into() } else { format!("apis/{}", target.group) };
                writeln!(out, "/{group}/{}/{}", target.version, target.resource)?;
            }
        }
        _ => bail!("usage: check-invariants [--paths] < WATCH_EVENTS"),
    }
    Ok(ExitCode::SUCCESS)
}

fn read_events() -> anyhow::Result<Vec<Event>> {
    let mut events = Vec::new();
    for (number, line) in std::io::stdin().lines().enumerate() {
        let line = line?;
        if !line.trim().is_empty() {
            events.extend(parse(&line).with_context(|| format!("line {}", number + 1))?);
        }
    }
    Ok(events)
}

fn parse(line: &str) -> anyhow::Result<Option<Event>> {
    let mut event = api::Object::from_slice(line.as_bytes())?;
    let is_deleted = match event.get("type").and_then(Value::as_str) {
        Some("ADDED" | "MODIFIED") => false,
        Some("DELETED") => true,
        Some("BOOKMARK") => return Ok(None),
        other => bail!("unexpected event type {other:?}"),
    };
    let object = api::Object::from_value(event.remove("object").unwrap_or_default())?;
    let revision = object.resource_version().parse().context("resourceVersion")?;
    Ok(Some(Event { revision, object, is_deleted }))
}
