//! Wires kube-dns together from its flags.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use client::checkpoint::Checkpoint;
use client::{Client, Session};
use daemon::{Shell, tasks};
use tokio::task::JoinHandle;

use crate::command_line::CommandLine;
use crate::flags::Flags;
use crate::forwarder::Forwarder;
use crate::handler::{QueryHandler, Responder};
use crate::metrics::Metrics;
use crate::reload::Reloader;
use crate::server::{listen, serve_tcp, serve_udp};
use crate::zone::Zone;

/// A running kube-dns.
pub struct Running {
    /// The bound addresses.
    pub addresses: Vec<SocketAddr>,
    serving: Vec<JoinHandle<()>>,
}

/// [`assemble_with`], without offline boot.
///
/// # Errors
/// As [`assemble_with`].
pub async fn assemble(flags: &Flags, shell: &Shell) -> anyhow::Result<Running> {
    assemble_with(&CommandLine { flags: flags.clone(), offline_boot: false }, shell).await
}

/// Starts kube-dns.
///
/// # Errors
/// A file that cannot be used, or an address that cannot be listened on.
pub async fn assemble_with(command_line: &CommandLine, shell: &Shell) -> anyhow::Result<Running> {
    let flags = &command_line.flags;
    let session = Session::from_file(&flags.kubeconfig)?;
    let open = |directory| Checkpoint::open_or_remove(directory, command_line.offline_boot);
    let checkpoint = flags.cache_dir.as_deref().map(open).transpose()?.flatten();
    let client =
        Client::new(&session, "kube-dns").context("connect to the API server")?.with_checkpoint(checkpoint);
    let zone = Arc::new(Zone::start(&flags.cluster_domain, &client));
    let forwarder = Arc::new(Forwarder::new(Vec::new(), Arc::clone(&shell.clock)));
    let handler: Arc<QueryHandler> = Responder { zone, forwarder, metrics: Metrics::default() }.into();
    let reloader = Reloader::start(flags, &client, Arc::clone(&handler), &shell.clock)?;
    let shutdown = shell.shutdown.clone();
    let reloading = tasks::spawn("reload", async move {
        tokio::select! {
            () = shutdown.begun() => {}
            () = reloader.run() => {}
        }
        if let Some(checkpoint) = client.checkpoint() {
            checkpoint.save().await;
        }
    });
    let mut running = start(handler, &flags.listen_addresses(), shell).await?;
    running.serving.push(reloading);
    Ok(running)
}

/// Starts serving on some addresses.
///
/// # Errors
/// An address cannot be bound.
pub async fn start(
    handler: impl Into<Arc<QueryHandler>>,
    addresses: &[SocketAddr],
    shell: &Shell,
) -> anyhow::Result<Running> {
    let handler = handler.into();
    let mut running = Running { addresses: Vec::new(), serving: Vec::new() };
    for address in addresses {
        let (udp, tcp) = listen(*address).await.with_context(|| format!("listen on {address}"))?;
        running.addresses.push(tcp.local_addr().context("read the listening address")?);
        let shutdown = || shell.shutdown.clone();
        running.serving.push(tasks::spawn("udp", serve_udp(udp, Arc::clone(&handler), shutdown())));
        running.serving.push(tasks::spawn("tcp", serve_tcp(tcp, Arc::clone(&handler), shutdown())));
    }
    shell.health.metrics(|registry| handler.metrics().register(registry));
    let zone = Arc::clone(&handler.zone);
    shell.health.ready("zone", move || {
        if zone.is_filled() { Ok(()) } else { Err("the informer caches are not synced".to_owned()) }
    });
    let (zone, shell) = (Arc::clone(&handler.zone), shell.clone());
    tasks::spawn("ready", async move {
        tokio::select! {
            () = shell.shutdown.begun() => {}
            () = zone.filled() => shell.ready(),
        }
    });
    Ok(running)
}

impl Running {
    /// Waits until everything has ended.
    ///
    /// # Errors
    /// A listener failed.
    pub async fn finished(self) -> anyhow::Result<()> {
        for serving in self.serving {
            serving.await.context("a listener failed")?;
        }
        Ok(())
    }
}
