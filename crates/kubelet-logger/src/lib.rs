//! The logger: a small program (`kubelet-logger`) that containerd's shim starts for each
//! container (`binary://`), so that logs go on while the kubelet is away.
//!
//! The shim hands over standard output as descriptor 3, standard error as 4, and waits
//! until 5 is closed. How lines are told apart is in [`lines`], how they are written in
//! [`file`], how attached clients get the raw bytes in [`attach`]. SIGTERM is ignored: the end of
//! the pipes ends us.
//!
//! The shim's `binary://` gives a container no standard input, unless it has a terminal.
//! For such a container the kubelet starts the logger, which reads named pipes.
//! Whoever is the logger holds a lock: a kubelet that restarts starts another to be sure,
//! which leaves at once if it is not needed.
//!
//! There is one such process for each container, so it has one thread and no event loop.

#![expect(clippy::disallowed_methods, reason = "reads the clocks directly to avoid linking the daemon crate")]

pub mod attach;
mod file;
mod lines;

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use attach::Server;
use file::Log;
use lines::Stream;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};

/// The program's name; it is in the kubelet's folder.
pub const PROGRAM: &str = "kubelet-logger";
/// The word before the plan on its command line: the shim wants one.
pub const ARGUMENT: &str = "logger";
/// A container that does not open its pipes in this time was never started.
const OPEN: Duration = Duration::from_secs(30);
/// How often an idle logger checks that its file still exists (upstream's
/// `containerLogMonitorInterval`).
const MONITOR_INTERVAL: Duration = Duration::from_secs(10);

/// What a logger is to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggerConfig {
    /// The file.
    pub file: PathBuf,
    /// Rotate at this size, in bytes.
    pub max_size: u64,
    /// Files to keep, the current one included.
    pub max_files: u32,
    /// A pipe to hold open for writing, so that the container's input does not
    /// end when one who attached to it leaves.
    pub hold: Option<PathBuf>,
    /// Named pipes to read instead of what the shim hands over.
    #[serde(default)]
    pub pipes: Option<Pipes>,
}

/// Where a container writes that was not started with `binary://`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pipes {
    /// Its standard output.
    pub stdout: PathBuf,
    /// Its standard error.
    pub stderr: PathBuf,
    /// The file whose lock the logger holds.
    pub lock: PathBuf,
}

impl LoggerConfig {
    /// The address that containerd gets, for a logger without an attach socket.
    #[must_use]
    pub fn uri(&self, executable: &Path) -> String {
        Invocation { config: self.clone(), attach_socket: None }.uri(executable)
    }
}

/// The logger's argument, which is passed as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// The log and the pipes.
    #[serde(flatten)]
    pub config: LoggerConfig,
    /// Path of the [`attach`] socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attach_socket: Option<PathBuf>,
}

impl Invocation {
    /// The address that containerd gets.
    #[must_use]
    pub fn uri(&self, executable: &Path) -> String {
        let text = serde_json::to_string(self).unwrap_or_default();
        let escaped = percent_encoding::utf8_percent_encode(&text, percent_encoding::NON_ALPHANUMERIC);
        format!("binary://{}?{ARGUMENT}={escaped}", executable.display())
    }
}

/// Takes the lock that marks a container's active logger.
///
/// # Errors
/// When the file cannot be opened or locked.
pub fn lock(path: &Path, how: nix::fcntl::FlockArg) -> io::Result<nix::fcntl::Flock<File>> {
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
    nix::fcntl::Flock::lock(file, how).map_err(|(_, errno)| errno.into())
}

/// Runs the logger to its end, by the plan that is its last argument.
///
/// # Errors
/// When the plan is malformed, or the log cannot be opened.
pub fn run(plan: &str) -> io::Result<()> {
    let Invocation { config: plan, attach_socket } = serde_json::from_str(plan)?;
    // Without the socket, the kubelet serves attach from the log.
    let listen = || attach_socket.clone().and_then(|path| Server::bind(path).ok());
    [Signal::SIGTERM, Signal::SIGINT].into_iter().collect::<SigSet>().thread_block()?;
    let _held = match &plan.hold {
        Some(path) => Some(OpenOptions::new().read(true).write(true).open(path)?),
        None => None,
    };
    let Some(pipes) = plan.pipes.clone() else {
        let (stdout, stderr) = (File::from(descriptor(3)), File::from(descriptor(4)));
        let log = Log::open(plan)?;
        let server = listen();
        // Closing it says that we are ready.
        drop(descriptor(5));
        return follow(stdout, stderr, log, server);
    };
    let Ok(_locked) = lock(&pipes.lock, nix::fcntl::FlockArg::LockExclusiveNonblock) else {
        // Another is at work.
        return Ok(());
    };
    // Before the pipes are opened, which lets the container start.
    let server = listen();
    let (stdout, stderr) = (open(pipes.stdout), open(pipes.stderr));
    let opened = |pipe: std::sync::mpsc::Receiver<_>| pipe.recv_timeout(OPEN).map_err(io::Error::other)?;
    follow(opened(stdout)?, opened(stderr)?, Log::open(plan)?, server)
}

/// A descriptor that we were started with.
#[expect(
    unsafe_code,
    reason = "the shim's contract is about descriptor numbers; nobody else in this process has them"
)]
fn descriptor(number: i32) -> std::os::fd::OwnedFd {
    use std::os::fd::FromRawFd as _;
    // SAFETY: the process was started with this descriptor open for us alone,
    // and each number is taken once.
    unsafe { std::os::fd::OwnedFd::from_raw_fd(number) }
}

/// Opens a named pipe as soon as the container's side is open: before, its end
/// would be seen at once.
fn open(path: PathBuf) -> std::sync::mpsc::Receiver<io::Result<File>> {
    let (sender, opened) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(File::open(path)));
    opened
}

/// Writes down what a container says until both streams end.
fn follow(stdout: File, stderr: File, mut log: Log, mut server: Option<Server>) -> io::Result<()> {
    let mut streams = vec![
        (attach::STDOUT, Stream::new("stdout", stdout)),
        (attach::STDERR, Stream::new("stderr", stderr)),
    ];
    while !streams.is_empty() {
        let now = Instant::now();
        let wait =
            streams.iter().filter_map(|(_, stream)| stream.patience(now)).min().unwrap_or(MONITOR_INTERVAL);
        // A millisecond too late, never too early: it would be asked for nothing.
        let timeout = PollTimeout::try_from(wait + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX);
        let pipes = streams.iter().map(|(_, stream)| stream.descriptor());
        let descriptors = pipes.chain(server.as_ref().map(Server::descriptor));
        let mut polled: Vec<PollFd<'_>> =
            descriptors.map(|descriptor| PollFd::new(descriptor, PollFlags::POLLIN)).collect();
        match poll(&mut polled, timeout) {
            Err(Errno::EINTR) => continue,
            Err(errno) => return Err(errno.into()),
            // A failure is retried at the next write.
            Ok(0) => drop(log.reopen()),
            Ok(_) => {}
        }
        let ready: Vec<bool> = polled.iter().map(|one| one.any() != Some(false)).collect();
        if let Some(server) = &mut server
            && ready.last() == Some(&true)
        {
            server.accept();
        }
        for ((kind, stream), is_ready) in streams.iter_mut().zip(ready) {
            if !is_ready {
                stream.lose_patience(&mut log, Instant::now());
                continue;
            }
            let data = stream.read(&mut log, Instant::now());
            // The log comes first, because a client may block.
            log.flush();
            if let Some(server) = &mut server
                && !data.is_empty()
            {
                server.send(*kind, data);
            }
        }
        log.flush();
        streams.retain(|(_, stream)| !stream.has_ended());
    }
    if let Some(server) = server {
        server.finish();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_survive_escaping() {
        let plan = LoggerConfig {
            file: "/var/log/a b.log".into(),
            max_size: 1,
            max_files: 2,
            hold: None,
            pipes: None,
        };
        let uri = plan.uri(Path::new("/bin/kubelet-logger"));
        assert!(uri.starts_with("binary:///bin/kubelet-logger?logger=%7B%22file"), "{uri}");
        assert!(!uri.contains(' '));
    }

    #[test]
    fn the_attach_socket_is_optional() {
        let released = r#"{"file":"/0.log","max_size":1,"max_files":2,"hold":null,"pipes":null}"#;
        let mut invocation: Invocation = serde_json::from_str(released).expect("parses");
        assert_eq!(serde_json::to_string(&invocation).expect("JSON"), released);
        invocation.attach_socket = Some("/attach".into());
        let text = serde_json::to_string(&invocation).expect("JSON");
        assert_eq!(serde_json::from_str::<LoggerConfig>(&text).expect("parses"), invocation.config);
        assert_eq!(serde_json::from_str::<Invocation>(&text).expect("parses"), invocation);
    }
}
