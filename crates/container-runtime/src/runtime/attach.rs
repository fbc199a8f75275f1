//! Attach: the raw output of a container's main process, from the socket of its logger.

use std::io;

use bytes::Bytes;
use kubelet_logger::attach::{END, STDERR, STDOUT, address};
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::net::UnixStream;

use super::Runtime;
use crate::containerd::RuntimeError;

/// The largest frame accepted from a logger, in bytes.
const MAX_FRAME: u32 = 1 << 20;

/// A piece of a container's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerOutput {
    /// Standard output, or the terminal.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
}

/// A connection to a container's output. The container blocks while it is neither read nor dropped.
pub struct Attachment {
    socket: BufReader<UnixStream>,
}

impl Runtime {
    /// Connects to the output that a container writes from now on. Returns `None` if its logger has
    /// exited or has no socket, as in earlier releases.
    ///
    /// # Errors
    /// When the socket cannot be reached for another reason.
    pub async fn attach(&self, container: &str) -> Result<Option<Attachment>, RuntimeError> {
        let connecting = async {
            let (_directory, address) = address(&self.attach_socket(container))?;
            UnixStream::connect(address).await
        };
        match connecting.await {
            Ok(socket) => Ok(Some(Attachment { socket: BufReader::new(socket) })),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) =>
            {
                Ok(None)
            }
            Err(error) => Err(RuntimeError::io(format!("attach to container {container}"))(error)),
        }
    }
}

impl Attachment {
    /// The next piece; `None` after the last. Not cancel-safe.
    ///
    /// # Errors
    /// When the logger disconnects before the end of the output.
    pub async fn read(&mut self) -> io::Result<Option<ContainerOutput>> {
        let (kind, length) = (self.socket.read_u8().await?, self.socket.read_u32().await?);
        let wrap = match kind {
            END => return Ok(None),
            STDOUT if length <= MAX_FRAME => ContainerOutput::Stdout,
            STDERR if length <= MAX_FRAME => ContainerOutput::Stderr,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        let mut data = vec![0; length as usize];
        self.socket.read_exact(&mut data).await?;
        Ok(Some(wrap(data.into())))
    }
}
