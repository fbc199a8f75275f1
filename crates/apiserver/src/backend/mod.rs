//! The storage backend: a member of the embedded Raft store, or an external etcd.
//!
//! Members talk on the API server's own port ([`peers`]), by certificates that only they have.

mod alarms;
mod announcement;
mod etcd;
mod event_ttl;
mod health;
mod history;
mod identity;
mod join;
mod membership;
mod metrics;
pub(crate) mod peers;
mod prefixed;
mod restore;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::{ClientFiles, Material, Trust, grpc_channel};
use daemon::server::{Limits, serve};
use daemon::tls::{ServerFiles, ServerTls};
use daemon::{Clock, Shell, Shutdown, tasks};
use store::transport::{Connect, GrpcTransport};
use store::{Embedded, External, Peer, Store};
use tokio::net::TcpListener;
use tokio::sync::watch;
use wire::raft::raft_transport_server::RaftTransportServer;

use crate::bootstrap::Servers;
use crate::egress::Kubelets;
use crate::flags::{Flags, given};
use crate::options::ServerOptions;
use crate::service::ApiService;
use crate::storage::quota::StoreQuota;
use crate::storage::watch_cache::WatchCache;

use etcd::EtcdHandler;
pub use etcd::EtcdServices;
pub use history::HistoryHandler;
use membership::Membership;
use peers::PeerService;
pub use restore::RestoreFlags;

/// The group of the certificates with which members of the store talk to each other.
pub(crate) const MEMBERS: &str = crate::filters::authn::STORE_MEMBERS;
/// How long an etcd cluster may take to answer at the start.
const PATIENCE: Duration = Duration::from_secs(30);

/// Where the objects are.
#[derive(Clone)]
pub(crate) enum StorageBackend {
    /// In this process, and in those of the other members.
    Embedded(Arc<Embedded>),
    /// With an etcd cluster.
    External(Arc<dyn Store>),
}

impl StorageBackend {
    /// Opens it. Members that are needed for a majority are talked to through `peers`.
    pub(crate) async fn open(
        (flags, options): (&Flags, &ServerOptions),
        port: u16,
        shell: &Shell,
        peers: &PeerService,
    ) -> anyhow::Result<Self> {
        if !flags.store.etcd_servers.is_empty() {
            return external(flags, Arc::clone(&shell.clock)).await;
        }
        let mut config = store_config(flags, port);
        let membership =
            Membership::load(&config, peer_files(flags), membership::KeyFiles::of(flags), shell)?;
        peers.serve_reports(Arc::clone(&membership));
        if membership.is_superseded() {
            peers.port_needed.notify_one();
            tokio::select! {
                () = shell.shutdown.begun() => bail!("stopped before this member had joined its cluster's successor"),
                joined = membership.rejoin(&config, flags.store.store_member_name.is_some()) => joined?,
            }
        }
        let server = flags.store.store_join.as_deref();
        ensure!(
            server.is_none() || given(&flags.client_ca_file).is_some(),
            "--store-join needs --client-ca-file"
        );
        let may_found = join::may_found(options)?;
        config.cluster = membership.new_cluster_id().await?;
        join::prepare(server, options, &config, &peer_files(flags)).await?;
        let embedded = open_member(config, flags, &membership, shell, peers).await?;
        if !embedded.members().list.iter().map(|member| member.id).eq([embedded.status().member]) {
            peers.port_needed.notify_one();
        }
        shell.health.metrics(|registry| embedded.register(registry));
        membership.start(&embedded, shell).await;
        let (leaving, shutdown) = (Arc::clone(&embedded), shell.shutdown.clone());
        tasks::spawn("store-leaving", async move {
            shutdown.begun().await;
            leaving.yield_leadership();
        });
        tokio::select! {
            () = shell.shutdown.begun() => bail!("stopped before the store had a leader"),
            error = embedded.failure() => return Err(error).context("wait for the store's leader"),
            () = has_leader(&embedded) => {}
        }
        if !may_found && let Err(refusal) = identity::require_cluster(&embedded, &flags.data_dir).await {
            return embedded.close().await.map_err(anyhow::Error::from).and(Err(refusal));
        }
        if let Some(servers) = &options.store_join_file {
            peers.cluster_record.get_or_init(|| client::cluster_id::beside(servers));
        }
        end_with(Arc::clone(&embedded), shell.shutdown.clone());
        if let Some(address) = flags.store.store_listen_client_address {
            serve_etcd(&embedded, flags, address, shell).await?;
        }
        Ok(Self::Embedded(embedded))
    }

    /// The quota of the embedded store, which the members' reports then include. etcd has its own.
    pub(crate) async fn open_quota(
        &self,
        cache: &Arc<WatchCache>,
        configured: Option<u64>,
        shell: &Shell,
        peers: &PeerService,
    ) -> anyhow::Result<Option<Arc<StoreQuota>>> {
        let Self::Embedded(store) = self else {
            ensure!(configured.unwrap_or(0) == 0, "--store-quota does not apply to --etcd-servers");
            return Ok(None);
        };
        let quota = StoreQuota::open(&**store, cache, configured, &shell.health).await?;
        peers.report_quota(&quota);
        Ok(Some(quota))
    }

    /// Checks that the cluster is this host's and has no successor, then starts the health checks, the metrics and
    /// the expiry of Events.
    pub(crate) async fn maintain(
        &self,
        cache: &Arc<WatchCache>,
        kubelets: Arc<Kubelets>,
        (flags, port): (&Flags, u16),
        keep_event: event_ttl::KeepEvent,
        shell: &Shell,
        peers: &PeerService,
    ) -> anyhow::Result<()> {
        if let (Self::Embedded(store), Some(record)) = (self, peers.cluster_record.get()) {
            identity::require_recorded(store, cache, record).await?;
        }
        let is_successor = peers.announce(cache).await?;
        if is_successor {
            let own = SocketAddr::new(flags.advertise_address, port);
            announcement::start(own, Arc::clone(cache), kubelets, shell.shutdown.clone());
        }
        peers.guard_with(health::StoreHealth::start(self.store(), self.member(), Arc::clone(cache), shell));
        metrics::register(cache, flags, shell);
        event_ttl::start(self.clone(), cache, flags.store.event_ttl, keep_event, shell);
        Ok(())
    }

    /// Tells of what is wrong with it, until shutdown.
    pub(crate) fn start_alarms(&self, api_service: &Arc<ApiService>, flags: &Flags, shutdown: Shutdown) {
        if let Self::Embedded(store) = self {
            alarms::start(api_service, Arc::clone(store), flags.data_dir.clone(), shutdown);
        }
    }

    /// The store, whichever it is.
    pub(crate) fn store(&self) -> Arc<dyn Store> {
        match self {
            Self::Embedded(store) => Arc::clone(store) as Arc<dyn Store>,
            Self::External(store) => Arc::clone(store),
        }
    }

    /// The member in this process, if the store is embedded.
    pub(crate) fn member(&self) -> Option<Arc<Embedded>> {
        match self {
            Self::Embedded(store) => Some(Arc::clone(store)),
            Self::External(_) => None,
        }
    }
}

impl StorageBackend {
    /// Where the API servers are, as the member sees it that leads: it knows who lives. A server with
    /// an etcd of others knows only itself.
    pub(crate) fn servers(&self, own: SocketAddr, peers: &PeerService) -> Servers {
        // An endpoint may not be on loopback.
        let alone = (!own.ip().is_loopback()).then(|| vec![own.ip()]);
        let Self::Embedded(store) = self else { return Arc::new(move || alone.clone()) };
        let (store, membership) = (Arc::clone(store), peers.membership());
        Arc::new(move || {
            let status = store.status();
            let members = store.members();
            if members.list.len() < 2 {
                return alone.clone();
            }
            let living = store.progress().into_iter().filter(|progress| progress.is_active);
            let living: Vec<u64> = living.map(|progress| progress.member).chain([status.member]).collect();
            let unready = membership.as_ref().map(|membership| membership.unready(status.member));
            let ready = prefer_ready(living, &unready.unwrap_or_default());
            let found = members.list.iter().filter(|member| ready.contains(&member.id));
            let addresses = found.filter_map(|member| Some(member.address.parse::<SocketAddr>().ok()?.ip()));
            let addresses: Vec<_> = addresses.filter(|address| !address.is_loopback()).collect();
            (status.leader == status.member && !addresses.is_empty()).then_some(addresses)
        })
    }
}

/// Leaves out the members that are starting or stopping, unless no other is left to answer.
fn prefer_ready(mut living: Vec<u64>, unready: &[u64]) -> Vec<u64> {
    if living.iter().any(|member| !unready.contains(member)) {
        living.retain(|member| !unready.contains(member));
    }
    living
}

fn store_config(flags: &Flags, port: u16) -> store::Config {
    let mut config = store::Config::new(&flags.data_dir);
    let budget = crate::memory::buffer_budget();
    // The watch cache serves reads, so sled caches only for compaction and history.
    config.page_cache = (budget as u64 / 2).min(32 << 20);
    config.recent_events = config.recent_events.min(budget / 4);
    config.history = flags.history;
    config.history_max_size = flags.store.history_max_size - flags.store.user_history_size();
    config.name = flags.store.store_member_name.clone().unwrap_or_else(own_name);
    let address = flags.store.store_advertise_address.unwrap_or(flags.advertise_address);
    config.address = SocketAddr::new(address, port).to_string();
    config
}

/// Opens the store. It exchanges no Raft message before it is known not to be the copy of a running member.
async fn open_member(
    config: store::Config,
    flags: &Flags,
    membership: &Arc<Membership>,
    shell: &Shell,
    peers: &PeerService,
) -> anyhow::Result<Arc<Embedded>> {
    let (is_unique, checked) = watch::channel(false);
    let (dial, port_needed) = (connect(flags), Arc::clone(&peers.port_needed));
    let connect: Connect = Arc::new(move |peer| {
        // Replaying the log can add a peer while the store opens. It replies on its own connection.
        port_needed.notify_one();
        let (mut checked, dialing) = (checked.clone(), dial(peer));
        Box::pin(async move {
            checked.wait_for(|is_unique| *is_unique).await.map(drop)?;
            dialing.await
        })
    });
    let transport = Arc::new(GrpcTransport::new(&[], &connect));
    let service = RaftTransportServer::new(transport.service());
    let opened = Embedded::open_grpc(config, Arc::clone(&shell.clock), transport).await;
    let embedded =
        opened.with_context(|| format!("cannot open the store in {}", flags.data_dir.display()))?;
    membership.check_unique(&embedded).await?;
    is_unique.send_replace(true);
    peers.serve_members(service);
    Ok(Arc::new(embedded))
}

/// Ends the server when its store fails, so that it is started again.
fn end_with(store: Arc<Embedded>, shutdown: Shutdown) {
    tasks::spawn("store-failure", async move {
        tokio::select! {
            () = shutdown.begun() => {}
            error = store.failure() => {
                tracing::error!(error = &error as &dyn std::error::Error, "the store failed; shutting down");
                shutdown.begin();
            }
        }
    });
}

/// Waits until a majority of the members is there: before, nothing can be read.
async fn has_leader(store: &Embedded) {
    while let Err(error) = store.read_revision().await {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "waiting for the other members of the store"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// What people call this machine.
fn own_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// The certificate that says that this is a member, and whose it trusts.
fn peer_files(flags: &Flags) -> ClientFiles {
    let file = |path: &std::path::Path| Material::File(path.to_owned());
    let own = flags.store.store_client_certificate.as_deref().zip(flags.store.store_client_key.as_deref());
    let identity = own.map(|(certificate, key)| (file(certificate), file(key)));
    ClientFiles { trust: Trust::Authority(file(&flags.client_ca_file)), identity, server_name: None }
}

/// How members reach each other.
fn connect(flags: &Flags) -> Connect {
    let files = peer_files(flags);
    Arc::new(move |peer: &Peer| {
        let channel = grpc_channel(&format!("https://{}", peer.address), files.clone());
        Box::pin(async move { Ok(channel?) })
    })
}

async fn external(flags: &Flags, clock: Arc<dyn Clock>) -> anyhow::Result<StorageBackend> {
    let servers = &flags.store.etcd_servers;
    let channel = flags.store.etcd_channel()?;
    let connecting = External::connect(channel, flags.history, clock);
    match tokio::time::timeout(PATIENCE, connecting).await {
        Ok(connected) => {
            let connected =
                connected.with_context(|| format!("cannot use etcd at {}", servers.join(", ")))?;
            Ok(StorageBackend::External(match &flags.store.etcd_prefix {
                Some(prefix) => Arc::new(prefixed::PrefixedStore::new(Arc::new(connected), prefix)),
                None => Arc::new(connected),
            }))
        }
        Err(_) => bail!("etcd at {} timed out after {} seconds", servers.join(", "), PATIENCE.as_secs()),
    }
}

/// Serves etcd's own API to those whose certificates its CA signed.
async fn serve_etcd(
    store: &Arc<Embedded>,
    flags: &Flags,
    address: SocketAddr,
    shell: &Shell,
) -> anyhow::Result<()> {
    let tls = ServerTls::load_with(
        ServerFiles {
            certificate: flags.tls_cert_file.clone(),
            key: flags.tls_private_key_file.clone(),
            client_ca: flags.store.store_client_ca_file.clone(),
            front_proxy_ca: None,
        },
        &flags.tls,
    )?;
    tls.watch(shell.shutdown.clone());
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let front = Arc::new(EtcdHandler(EtcdServices::new(Arc::clone(store))));
    tasks::spawn("etcd face", serve(listener, tls, Limits::default(), front, shell.shutdown.clone()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unready_servers_are_published_only_if_no_other_lives() {
        assert_eq!(prefer_ready(vec![1, 2, 3], &[]), [1, 2, 3]);
        assert_eq!(prefer_ready(vec![1, 2, 3], &[2, 4]), [1, 3]);
        assert_eq!(prefer_ready(vec![1, 2], &[1, 2]), [1, 2]);
    }
}
