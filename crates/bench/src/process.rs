//! What a process uses, as the kernel counts it.

use std::time::Duration;

use anyhow::Context as _;

/// Memory now, and processor time so far.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) resident_mib: f64,
    /// The resident memory that no file backs: without the program itself.
    pub(crate) anonymous_mib: f64,
    pub(crate) cpu: Duration,
}

impl Usage {
    /// Reads it from `/proc`.
    pub(crate) fn of(id: u32) -> anyhow::Result<Self> {
        let read = |file: &str| {
            let path = format!("/proc/{id}/{file}");
            std::fs::read_to_string(&path).with_context(|| format!("read {path}"))
        };
        let stat = read("stat")?;
        let after_name = stat.rsplit_once(')').context("read stat")?.1;
        let mut fields = after_name.split_ascii_whitespace().skip(11);
        let mut ticks = || fields.next().and_then(|text| text.parse::<u64>().ok()).context("read stat");
        // USER_HZ is 100 on Linux.
        let cpu = Duration::from_millis((ticks()? + ticks()?) * 10).max(live_threads_cpu(id));
        let status = read("status")?;
        let mib = |name: &str| -> anyhow::Result<f64> {
            let kib =
                status.lines().find_map(|line| line.strip_prefix(name)?.split_ascii_whitespace().next());
            Ok(kib.with_context(|| format!("read {name}"))?.parse::<f64>()? / 1024.0)
        };
        Ok(Self { resident_mib: mib("VmRSS:")?, anonymous_mib: mib("RssAnon:")?, cpu })
    }
}

/// Exact to the nanosecond, but without threads that have exited.
fn live_threads_cpu(id: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    Duration::from_nanos(stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum())
}

/// The memory, in MiB, of all processes whose command line has a text, without what they
/// share with others.
pub(crate) fn private_memory(text: &str) -> anyhow::Result<f64> {
    let mut kib = 0.0;
    for entry in std::fs::read_dir("/proc").context("list processes")? {
        let path = entry.context("list processes")?.path();
        let line = std::fs::read(path.join("cmdline")).unwrap_or_default();
        if !String::from_utf8_lossy(&line).replace('\0', " ").contains(text) {
            continue;
        }
        // One that has just ended uses nothing.
        let usage = std::fs::read_to_string(path.join("smaps_rollup")).unwrap_or_default();
        let own = usage.lines().filter(|line| line.starts_with("Private_"));
        kib += own.filter_map(|line| line.split_ascii_whitespace().nth(1)?.parse::<f64>().ok()).sum::<f64>();
    }
    Ok(kib / 1024.0)
}

/// The time since the machine's start.
pub(crate) fn uptime() -> anyhow::Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime").context("read /proc/uptime")?;
    let seconds = text.split_ascii_whitespace().next().context("read /proc/uptime")?;
    Ok(Duration::from_secs_f64(seconds.parse()?))
}

/// When a process began, since the machine's start.
pub(crate) fn begun(id: u32) -> anyhow::Result<Duration> {
    let path = format!("/proc/{id}/stat");
    let stat = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let after_name = stat.rsplit_once(')').context("read stat")?.1;
    let ticks = after_name.split_ascii_whitespace().nth(19).context("read stat")?;
    Ok(Duration::from_millis(ticks.parse::<u64>()? * 10))
}
