//! The attach socket: a Unix socket on which the logger sends the container's raw output to every
//! connected client.
//!
//! A frame is a kind byte, a big-endian `u32` length and that many bytes. Writes block, as in
//! containerd's CRI plugin, so the slowest client sets the container's pace and nothing is buffered.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::socket::{getsockopt, sockopt};

/// Kind of the last frame, which is empty. A connection that closes without it has missed output.
pub const END: u8 = 0;
/// Kind of a frame with standard output.
pub const STDOUT: u8 = 1;
/// Kind of a frame with standard error.
pub const STDERR: u8 = 2;

/// A client that reads nothing for this long is disconnected (containerd's `stream_idle_timeout`).
const IDLE_TIMEOUT: Duration = Duration::from_secs(4 * 60 * 60);

/// An address for the socket at `path` that fits into `sockaddr_un`, however long its directory's
/// path is. It is valid while the returned directory stays open.
///
/// # Errors
/// When the directory cannot be opened.
pub fn address(path: &Path) -> io::Result<(File, PathBuf)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let directory = File::open(parent)?;
    let address = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
    Ok((directory, address))
}

/// The socket and its clients.
pub(super) struct Server {
    path: PathBuf,
    listener: UnixListener,
    clients: Vec<UnixStream>,
}

impl Server {
    /// Listens at `path`, replacing the socket of a logger that died.
    pub(super) fn bind(path: PathBuf) -> io::Result<Self> {
        // Usually there is none; any other obstacle fails the bind.
        drop(std::fs::remove_file(&path));
        let (_directory, address) = address(&path)?;
        let listener = UnixListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self { path, listener, clients: Vec::new() })
    }

    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    /// Accepts the pending connections of the logger's own user.
    pub(super) fn accept(&mut self) {
        while let Ok((client, _)) = self.listener.accept() {
            // An idle container would otherwise collect the descriptors of clients that have left.
            self.clients.retain(is_connected);
            let peer = getsockopt(&client, sockopt::PeerCredentials);
            if peer.is_ok_and(|peer| peer.uid() == nix::unistd::geteuid().as_raw())
                && client.set_write_timeout(Some(IDLE_TIMEOUT)).is_ok()
            {
                self.clients.push(client);
            }
        }
    }

    /// Sends a frame to all clients, including any that connected before `data` was written.
    pub(super) fn send(&mut self, kind: u8, data: &[u8]) {
        self.accept();
        let [a, b, c, d] = u32::try_from(data.len()).expect("a pipe read is small").to_be_bytes();
        let header = [kind, a, b, c, d];
        self.clients
            .retain_mut(|client| client.write_all(&header).and_then(|()| client.write_all(data)).is_ok());
    }

    /// Removes the socket and tells the clients that the output is complete.
    pub(super) fn finish(mut self) {
        // Removed first, so that no client connects after the last frame. The kubelet may have done so.
        drop(std::fs::remove_file(&self.path));
        self.send(END, &[]);
    }
}

/// An empty write fails once the peer has closed, and never blocks.
fn is_connected(mut client: &UnixStream) -> bool {
    client.write(&[]).is_ok_and(|written| written == 0)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn connect(path: &Path) -> UnixStream {
        let (_directory, address) = address(path).expect("an address");
        UnixStream::connect(address).expect("connects")
    }

    #[test]
    fn clients_get_everything_from_when_they_connect() {
        let dir = tempfile::tempdir().expect("temp dir");
        let directory = dir.path().join("long".repeat(40));
        std::fs::create_dir(&directory).expect("mkdir");
        let path = directory.join("attach");
        drop(Server::bind(path.clone()).expect("a logger that dies"));
        let mut server = Server::bind(path.clone()).expect("binds");
        server.send(STDOUT, b"unheard");
        let early = connect(&path);
        server.send(STDOUT, b"a");
        let late = connect(&path);
        server.send(STDERR, b"bc");
        server.finish();
        let all = b"\x01\0\0\0\x01a\x02\0\0\0\x02bc\0\0\0\0\0";
        for (mut client, expected) in [(early, &all[..]), (late, &all[6..])] {
            let mut received = Vec::new();
            client.read_to_end(&mut received).expect("read");
            assert_eq!(received, expected);
        }
        assert!(!path.exists());
    }

    #[test]
    fn clients_that_have_left_are_dropped() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("attach");
        let mut server = Server::bind(path.clone()).expect("binds");
        for _ in 0..5 {
            drop(connect(&path));
            server.accept();
        }
        assert_eq!(server.clients.len(), 1);
        server.send(STDOUT, &vec![0; 1 << 20]);
        assert!(server.clients.is_empty());
    }
}
