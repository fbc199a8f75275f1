//! The OOM watcher: reports system-wide OOM kills as Events. A container that exceeds its own limit is
//! reported in its status instead.

use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use tokio::net::unix::pipe::Receiver;

use crate::cluster::{Cluster, EventMessage};

/// The victim in a line of the kernel's log: its number and its name.
fn victim(line: &str) -> Option<(u32, &str)> {
    // `Out of memory: Killed process 123 (name), ...`; with "Memory cgroup" before it, it is a
    // group's limit.
    let rest = line.split_once(";Out of memory: Killed process ")?.1;
    let (pid, rest) = rest.split_once(" (")?;
    Some((pid.parse().ok()?, rest.split_once(')')?.0))
}

/// Follows the kernel's log from now on, for ever. Where it must not be read, nothing is
/// told.
pub async fn follow(node: String, cluster: Arc<dyn Cluster>) {
    if let Err(error) = read(&node, cluster.as_ref()).await {
        tracing::debug!(%error, "cannot read the kernel log; system OOM kills will not be reported");
    }
}

async fn read(node: &str, cluster: &dyn Cluster) -> std::io::Result<()> {
    use std::io::{ErrorKind, Seek as _, SeekFrom};
    let mut log = std::fs::OpenOptions::new()
        .read(true)
        .custom_flags(nix::fcntl::OFlag::O_NONBLOCK.bits())
        .open("/dev/kmsg")?;
    log.seek(SeekFrom::End(0))?;
    // Not a pipe, but waited for and read like one.
    let log = Receiver::from_file_unchecked(log)?;
    let mut record = [0; 8192];
    loop {
        log.readable().await?;
        let length = match log.try_read(&mut record) {
            Ok(length) => length,
            // Nothing there yet, or records that were overwritten before we came.
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::BrokenPipe) => continue,
            Err(error) => return Err(error),
        };
        let line = String::from_utf8_lossy(&record[..length]);
        if let Some((pid, name)) = victim(&line) {
            let message = format!("System OOM encountered, victim process: {name}, pid: {pid}");
            cluster.tell_node(node, EventMessage::warning("SystemOOM", message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn victims() {
        let machine = "3,812,98765,-;Out of memory: Killed process 4711 (java), UID 0, total-vm:1kB\n";
        let group = "3,812,98765,-;Memory cgroup out of memory: Killed process 4711 (java), UID 0\n";
        assert_eq!(victim(machine), Some((4711, "java")));
        assert_eq!(victim(group), None);
        assert_eq!(victim("6,1,2,-;eth0: link up\n"), None);
    }
}
