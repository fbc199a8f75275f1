//! Node log query: service logs from the journal or from files.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use http::StatusCode;
use jiff::Timestamp;
use tokio::io::AsyncReadExt as _;

use super::response::{LARGEST_FILE, PLAIN, Page, decoded, show};

/// How long the journal may take (upstream's).
const LIMIT: Duration = Duration::from_secs(30);
const MOST_SERVICES: usize = 4;
const MOST_LINES: u32 = 100_000;
const LONGEST_NAME: usize = 256;

/// What somebody asks for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query {
    services: Vec<String>,
    file: Option<String>,
    /// Which entries, as arguments of journalctl.
    choice: Vec<String>,
}

/// Refuses what could be more than the name of a service.
fn check_service(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
    if name.len() > LONGEST_NAME || name.starts_with('-') || !name.bytes().all(is_plain) {
        return Err(format!("query: {name:?} is not a valid service name"));
    }
    Ok(())
}

fn time(name: &str, text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|_| format!("{name}: {text:?} is not an RFC 3339 time such as 2026-01-31T12:00:00Z"))
}

/// One option of a query as an argument of journalctl.
fn argument(name: &str, text: &str) -> Result<String, String> {
    let number = |range: std::ops::RangeInclusive<i64>| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number
            .ok_or_else(|| format!("{name}: {text:?} must be between {} and {}", range.start(), range.end()))
    };
    Ok(match name {
        "sinceTime" => format!("--since={}", time(name, text)?.strftime("%F %T UTC")),
        "untilTime" => format!("--until={}", time(name, text)?.strftime("%F %T UTC")),
        "tailLines" => format!("--lines={}", number(0..=MOST_LINES.into())?),
        "boot" => format!("--boot={}", number(i32::MIN.into()..=0)?),
        "pattern" => format!("--grep={text}"),
        _ => {
            return Err(format!(
                "unknown option {name}; use query, sinceTime, untilTime, tailLines, pattern or boot"
            ));
        }
    })
}

impl Query {
    /// Reads what follows the `?`; `None` where it asks for no log.
    ///
    /// # Errors
    /// What makes no sense in it.
    pub(super) fn read(text: &str) -> Result<Option<Self>, String> {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<(&str, String)> =
            pairs.map(|(name, value)| (name, decoded(&value.replace('+', " ")))).collect();
        if !pairs.iter().any(|(name, _)| *name == "query") {
            return Ok(None);
        }
        let mut query = Self::default();
        for (name, value) in pairs.into_iter().filter(|(_, value)| !value.trim().is_empty()) {
            match name {
                // A slash tells a file from a service.
                "query" if value.contains('/') => {
                    if query.file.replace(value).is_some() {
                        return Err("query: only one file at a time".to_owned());
                    }
                }
                "query" => {
                    check_service(&value)?;
                    query.services.push(value);
                }
                _ => query.choice.push(argument(name, &value)?),
            }
        }
        match &query {
            Self { services, file: None, .. } if services.is_empty() => {
                Err("query: name a service or a file".to_owned())
            }
            Self { services, .. } if services.len() > MOST_SERVICES => {
                Err(format!("query: at most {MOST_SERVICES} services at a time"))
            }
            Self { services, file: Some(_), choice } if !(services.is_empty() && choice.is_empty()) => {
                Err("query: a file cannot be combined with services or options".to_owned())
            }
            _ => Ok(Some(query)),
        }
    }

    /// Answers from the journal that `program` reads, or from files below `logs`.
    pub(super) async fn answer(&self, program: &Path, logs: &Path) -> Page {
        if let Some(file) = &self.file {
            return show(logs, file);
        }
        let known = run(program, &["--field=_SYSTEMD_UNIT".to_owned()]).await.unwrap_or_default();
        let known = String::from_utf8_lossy(&known);
        let has_journal = |service: &&String| {
            known.lines().any(|unit| unit == *service || unit.strip_suffix(".service") == Some(service))
        };
        let (journaled, others): (Vec<_>, Vec<_>) = self.services.iter().partition(has_journal);
        let mut text = Vec::new();
        if !journaled.is_empty() {
            let mut arguments = ["--utc", "--no-pager", "--output=short-precise"].map(str::to_owned).to_vec();
            arguments.extend(journaled.iter().map(|service| format!("--unit={service}")));
            arguments.extend(self.choice.iter().cloned());
            match run(program, &arguments).await {
                Ok(entries) => text.extend(entries),
                Err(why) => return Page::error(StatusCode::INTERNAL_SERVER_ERROR, why),
            }
        }
        for service in others {
            let names = [service.clone(), format!("{service}.log"), format!("{service}/{service}.log")];
            let files = names.iter().filter(|name| logs.join(name).is_file());
            match files.map(|name| show(logs, name)).find(|page| page.status == StatusCode::OK) {
                Some(_) if !self.choice.is_empty() => {
                    let why = format!("{service} logs to a file, which cannot be filtered; omit the options");
                    return Page::error(StatusCode::BAD_REQUEST, why);
                }
                Some(page) => text.extend_from_slice(&page.body),
                None => text.extend(format!("\nlog not found for {service}\n").into_bytes()),
            }
        }
        Page::new(PLAIN, text)
    }
}

/// What journalctl prints.
async fn run(program: &Path, arguments: &[String]) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", program.display());
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let mut text = Vec::new();
    let output = child.stdout.take().map(|output| output.take(LARGEST_FILE));
    let reading = async {
        match output {
            Some(mut output) => output.read_to_end(&mut text).await,
            None => Ok(0),
        }
    };
    match tokio::time::timeout(LIMIT, reading).await {
        Ok(read) => read.map_err(failed)?,
        Err(_) => return Err(format!("{} took more than {} seconds", program.display(), LIMIT.as_secs())),
    };
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write_program;

    #[test]
    fn queries() {
        assert_eq!(Query::read(""), Ok(None));
        assert_eq!(Query::read("tailLines=3"), Ok(None));
        let all = "query=kubelet&query=containerd&sinceTime=2026-01-31T12%3A00%3A00%2B01%3A00&tailLines=5&boot=-1&pattern=a+b";
        let query = Query::read(all).expect("reads").expect("a query");
        assert_eq!(query.services, ["kubelet", "containerd"]);
        assert_eq!(query.choice, ["--since=2026-01-31 11:00:00 UTC", "--lines=5", "--boot=-1", "--grep=a b"]);
        let file = Query::read("query=%2Fkube%2Fx.log").expect("reads").expect("a query");
        assert_eq!(file.file.as_deref(), Some("/kube/x.log"));
        for bad in [
            "query=",
            "query=+",
            "query=-x",
            "query=a%3Bb",
            "query=a%0Ab",
            "query=a&query=b&query=c&query=d&query=e",
            "query=/a&query=b",
            "query=/a&query=/b",
            "query=/a&tailLines=1",
            "query=a&boot=1",
            "query=a&tailLines=100001",
            "query=a&sinceTime=yesterday",
            "query=a&file=%2Fetc%2Fshadow",
        ] {
            assert!(Query::read(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn services_log_here_or_there() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (logs, program) = (dir.path().join("log"), dir.path().join("journalctl"));
        std::fs::create_dir_all(logs.join("proxy")).expect("mkdir");
        std::fs::write(logs.join("proxy/proxy.log"), "from a file\n").expect("write");
        write_program(&program, r#"case $1 in --field*) echo kubelet.service;; *) echo "$*";; esac"#);
        let ask = async |query: &str| {
            let query = Query::read(query).expect("reads").expect("a query");
            let page = query.answer(&program, &logs).await;
            (page.status.as_u16(), String::from_utf8_lossy(&page.body).into_owned())
        };
        let journal = "--utc --no-pager --output=short-precise --unit=kubelet --lines=2\n";
        assert_eq!(ask("query=kubelet&tailLines=2").await, (200, journal.to_owned()));
        assert_eq!(ask("query=proxy").await, (200, "from a file\n".to_owned()));
        assert_eq!(ask("query=/proxy/proxy.log").await, (200, "from a file\n".to_owned()));
        assert_eq!(ask("query=proxy&tailLines=2").await.0, 400);
        assert_eq!(ask("query=nobody").await.1, "\nlog not found for nobody\n");
        assert_eq!(ask("query=/../journalctl").await.0, 403);
    }
}
