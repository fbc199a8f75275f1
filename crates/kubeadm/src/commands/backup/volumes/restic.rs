//! Runs the host's restic, 0.14 or later.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::cluster::backup::S3Access;
use crate::commands::backup::destination::Destination;
use crate::commands::backup::location::Location;
use crate::host::Host;

/// The repository's directory in a destination.
const DIRECTORY: &str = "volumes";
const NOT_INSTALLED: &str = "cannot run restic; install the package restic on every host";
/// restic's exit code for a snapshot that lacks some files.
const INCOMPLETE: i32 = 3;
/// Older releases cannot open the repositories that this one creates.
const OLDEST_VERSION: Version = (0, 14);
const WRONG_PASSWORD: &str = "wrong password";

/// restic's major and minor version.
type Version = (u32, u32);

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Repository {
    url: String,
    password: String,
    /// Used instead of the password. It never goes to a node.
    #[serde(skip)]
    password_file: Option<PathBuf>,
    s3: Option<S3Access>,
}

/// An entry of `restic snapshots --json`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) time: Timestamp,
    pub(crate) paths: Vec<PathBuf>,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

impl Snapshot {
    /// The value of a tag `NAME=VALUE`: `volume`, `claim`, `backup`, `cluster`, `store`, `revision`,
    /// `sequence` or `empty`.
    pub(crate) fn tag(&self, name: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    /// The number of its run in the repository, which orders snapshots without the nodes' clocks. It is 0 for
    /// those of earlier releases.
    pub(crate) fn sequence(&self) -> u64 {
        self.tag("sequence").and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// Fails on a host whose restic is missing or too old.
pub(in crate::commands::backup) async fn check_restic() -> anyhow::Result<Version> {
    let output = Command::new("restic").arg("version").output().await.context(NOT_INSTALLED)?;
    check("version", &output)?;
    parse_version(&String::from_utf8_lossy(&output.stdout))
}

fn parse_version(output: &str) -> anyhow::Result<Version> {
    let text = output.split_whitespace().nth(1).unwrap_or_default();
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    let version = version.with_context(|| format!("cannot read the version of restic from {output:?}"))?;
    let (major, minor) = OLDEST_VERSION;
    ensure!(
        version >= OLDEST_VERSION,
        "restic {text} is too old; install {major}.{minor} or later on every host"
    );
    Ok(version)
}

/// The command line of a subcommand, with the flags that this version of restic has.
fn command_line<'a>(arguments: &[&'a str], version: Version) -> Vec<&'a str> {
    let subcommand = arguments.first().copied();
    let mut words = Vec::new();
    // Workloads come first. The idle IO class could starve a copy that a frozen database waits for.
    if subcommand == Some("backup") {
        words.extend(["nice", "-n", "10", "ionice", "-t", "-c", "2", "-n", "7"]);
    }
    words.push("restic");
    words.extend(arguments);
    words.push("--quiet");
    if subcommand == Some("restore") && version >= (0, 15) {
        words.push("--sparse");
    }
    if version >= (0, 16) && !arguments.contains(&"--no-lock") {
        words.push("--retry-lock=5m");
    }
    words
}

/// Whether a destination has a repository.
pub(super) async fn exists(destination: &Destination) -> anyhow::Result<bool> {
    Ok(destination.list(&format!("{DIRECTORY}/")).await?.iter().any(|name| name == "config"))
}

impl Repository {
    pub(super) fn new(destination: &Destination, password: &str) -> anyhow::Result<Self> {
        let url = match (destination.location.join(DIRECTORY), &destination.access) {
            (Location::Local(path), _) => std::path::absolute(path)?.display().to_string(),
            (Location::S3 { bucket, key }, Some(access)) => format!("s3:{}/{bucket}/{key}", access.endpoint),
            (other, _) => bail!("{other} cannot hold volumes"),
        };
        Ok(Self { url, password: password.to_owned(), password_file: None, s3: destination.access.clone() })
    }

    pub(super) fn password(&self) -> &str {
        &self.password
    }

    pub(super) fn with_password_file(&self, file: &Path) -> Self {
        Self { password_file: Some(file.to_owned()), ..self.clone() }
    }

    /// Whether the password is one of the repository's keys.
    pub(super) async fn opens(&self, host: &Host) -> anyhow::Result<bool> {
        let output = self.output(host, &["cat", "config", "--no-lock"]).await?;
        if !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(WRONG_PASSWORD) {
            return Ok(false);
        }
        check("cat", &output).map(|()| true)
    }

    /// Runs `restic key add` or `restic key passwd` for the password in a file.
    pub(super) async fn set_key(&self, host: &Host, verb: &str, file: &Path) -> anyhow::Result<()> {
        self.run(host, &["unlock"]).await?;
        self.run(host, &["key", verb, "--new-password-file", &file.to_string_lossy()]).await.map(drop)
    }

    /// Creates the repository, unless it exists.
    pub(super) async fn create(&self, host: &Host, destination: &Destination) -> anyhow::Result<()> {
        if exists(destination).await? {
            return Ok(());
        }
        // A new configuration would hide the data for good.
        ensure!(
            destination.list(&format!("{DIRECTORY}/index/")).await?.is_empty(),
            "{} has data but no config; put that file back, or move the directory away",
            destination.location.join(DIRECTORY)
        );
        // An interrupted `restic init` leaves a key that does not open the next configuration.
        for key in destination.list(&format!("{DIRECTORY}/keys/")).await? {
            destination.remove(&format!("{DIRECTORY}/keys/{key}")).await?;
        }
        self.run(host, &["init"]).await.map(drop)
    }

    /// All snapshots, oldest first.
    pub(super) async fn snapshots(&self, host: &Host) -> anyhow::Result<Vec<Snapshot>> {
        let json = self.run(host, &["snapshots", "--json", "--no-lock"]).await?;
        let snapshots: Option<Vec<Snapshot>> =
            serde_json::from_slice(&json).context("cannot read the output of restic snapshots")?;
        let mut snapshots = snapshots.unwrap_or_default();
        snapshots.sort_by_key(|snapshot| (snapshot.sequence(), snapshot.time));
        Ok(snapshots)
    }

    /// Takes a snapshot of a directory. Files that are deleted meanwhile are no error.
    pub(super) async fn back_up(&self, host: &Host, path: &str, tags: &[String]) -> anyhow::Result<()> {
        ensure!(
            self.s3.is_some() || Path::new(&self.url).join("config").exists(),
            "{} is not on this node; volumes need a bucket, or a directory that all nodes mount",
            self.url
        );
        self.run(host, &["unlock"]).await?;
        // With one host name, a volume that has moved is still compared with its last snapshot.
        let output = self.output(host, &["backup", "--host=corten", "--tag", &tags.join(","), path]).await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        if output.status.code() == Some(INCOMPLETE) && only_deleted_files(&errors) {
            return Ok(());
        }
        check("backup", &output)
    }

    /// Returns restic's standard output.
    pub(super) async fn run(&self, host: &Host, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
        let output = self.output(host, arguments).await?;
        check(arguments.first().copied().unwrap_or_default(), &output).map(|()| output.stdout)
    }

    async fn output(&self, host: &Host, arguments: &[&str]) -> anyhow::Result<Output> {
        let words = command_line(arguments, check_restic().await?);
        let mut command = Command::new(words[0]);
        for (name, _) in std::env::vars_os() {
            if ["RESTIC_", "AWS_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.args(&words[1..]);
        command.env("RESTIC_REPOSITORY", &self.url);
        match &self.password_file {
            Some(file) => command.env("RESTIC_PASSWORD_FILE", file),
            None => command.env("RESTIC_PASSWORD", &self.password),
        };
        command.env("RESTIC_CACHE_DIR", host.kubelet.join("restic-cache"));
        let mut ca_file = None;
        if let Some(access) = &self.s3 {
            // These come first among restic's sources of credentials, so it asks no metadata service.
            command.env("AWS_ACCESS_KEY_ID", &access.access_key_id);
            command.env("AWS_SECRET_ACCESS_KEY", &access.secret_access_key);
            command.envs(access.session_token.iter().map(|token| ("AWS_SESSION_TOKEN", token)));
            let lookup = if access.is_virtual_hosted { "dns" } else { "path" };
            command
                .env("AWS_DEFAULT_REGION", &access.region)
                .arg(format!("--option=s3.bucket-lookup={lookup}"));
            if let Some(pem) = &access.ca {
                let file = ca_file.insert(tempfile::NamedTempFile::new()?);
                file.write_all(pem.as_bytes())?;
                command.arg("--cacert").arg(file.path());
            }
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().with_context(|| format!("cannot run {}", words[0]))?;
        let mut interrupt = InterruptOnDrop(child.id().map(|id| Pid::from_raw(id.cast_signed())));
        let output = child.wait_with_output().await;
        interrupt.0.take();
        drop(ca_file);
        output.context("cannot read the output of restic")
    }
}

/// Ends a cancelled restic with SIGINT, after which it removes its lock.
struct InterruptOnDrop(Option<Pid>);

impl Drop for InterruptOnDrop {
    fn drop(&mut self) {
        if let Some(process) = self.0 {
            // It may have ended by itself.
            let _ = kill(process, Signal::SIGINT);
        }
    }
}

fn check(subcommand: &str, output: &Output) -> anyhow::Result<()> {
    let errors = String::from_utf8_lossy(&output.stderr);
    let hint =
        if errors.contains(WRONG_PASSWORD) { "; the repository belongs to another cluster" } else { "" };
    ensure!(
        output.status.success(),
        "restic {subcommand} failed ({}): {}{hint}",
        output.status,
        last_lines(&errors)
    );
    Ok(())
}

/// The end of a program's messages, as one line without escape codes: Pods choose that text, or its file names.
pub(super) fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(5)..].join("; ").replace(char::is_control, " ")
}

fn only_deleted_files(errors: &str) -> bool {
    let mut lines =
        errors.lines().filter(|line| !line.is_empty() && !line.starts_with("Warning:")).peekable();
    lines.peek().is_some() && lines.all(|line| line.ends_with("no such file or directory"))
}

#[cfg(test)]
impl Snapshot {
    /// `tags` are separated by spaces.
    pub(super) fn fixture(id: &str, tags: &str) -> Self {
        let tags = tags.split(' ').map(str::to_owned).collect();
        Self { id: id.to_owned(), time: crate::fixtures::NOW, paths: Vec::new(), tags }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_file_is_tolerated_and_an_unreadable_one_is_not() {
        let deleted = "error: lstat /v/tmp: no such file or directory\n";
        let summary = "Warning: at least one source file could not be read\n";
        assert!(only_deleted_files(&format!("{deleted}{summary}")));
        assert!(!only_deleted_files(&format!("{deleted}error: read /v/db: input/output error\n{summary}")));
        assert!(!only_deleted_files(summary));
    }

    #[test]
    fn each_release_gets_only_the_flags_that_it_has() {
        let line = |release: &str, arguments: &[&str]| {
            let version = parse_version(&format!("restic {release} compiled with go1.19 on linux/amd64\n"));
            version
                .map_or_else(|error| error.to_string(), |version| command_line(arguments, version).join(" "))
        };
        assert!(line("0.12.1", &["check"]).starts_with("restic 0.12.1 is too old"));
        assert_eq!(line("0.14.0", &["restore"]), "restic restore --quiet");
        assert_eq!(line("0.15.2", &["restore"]), "restic restore --quiet --sparse");
        assert_eq!(line("0.18.1-dev", &["check"]), "restic check --quiet --retry-lock=5m");
        assert!(line("1.0.0", &["backup"]).starts_with("nice "));
    }

    #[test]
    fn no_escape_code_reaches_the_terminal() {
        assert_eq!(last_lines("\x1b[2Jno\r\n\nroom\u{9b}\n"), " [2Jno; room ");
    }

    #[tokio::test]
    async fn a_repository_that_lost_its_configuration_keeps_its_keys() {
        let root = tempfile::tempdir().unwrap();
        let (host, key) = (crate::fixtures::host(root.path()), root.path().join("volumes/keys/one"));
        for file in [&key, &root.path().join("volumes/index/one")] {
            crate::os::files::write(file, "x", 0o600).unwrap();
        }
        let flags = crate::commands::backup::S3Options::default();
        let destination = Destination::open(Location::Local(root.path().to_owned()), &flags, None).unwrap();
        let error = Repository::new(&destination, "password").unwrap().create(&host, &destination).await;
        assert!(error.unwrap_err().to_string().contains("has data but no config") && key.exists());
    }
}
