//! `kubeadm dev`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use daemon::SystemClock;
use kubeadm::dev::{self, Layout, Options};

use super::block_on;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create or start the cluster.
    Up(UpFlags),
    /// Stop the cluster and delete its data.
    Down(Flags),
    /// List the cluster's processes.
    Status(Flags),
    /// Import image archives into every node.
    Load {
        /// Uncompressed archives, as from `docker save`, or in the OCI layout; - is standard input.
        #[arg(required = true, value_name = "ARCHIVE")]
        archives: Vec<PathBuf>,
        #[command(flatten)]
        cluster: Flags,
    },
    /// Restarts the daemons of the cluster in a directory; started by `up`.
    #[command(hide = true)]
    Supervise { dir: PathBuf },
}

#[derive(Args)]
pub(crate) struct UpFlags {
    #[command(flatten)]
    cluster: Flags,
    /// Let nodes and pods reach what this host reaches, and open NodePorts and load balancers to
    /// this host. Adds a link and NAT rules to the host. Without it the cluster is isolated.
    #[arg(long)]
    outside_access: bool,
    /// Do not restart daemons that exit.
    #[arg(long)]
    no_restart: bool,
    /// Built-in add-ons to leave out of a new cluster.
    #[arg(long, value_delimiter = ',', value_name = "ADDON", value_parser = ["local-storage", "servicelb"])]
    disable: Vec<String>,
    #[command(flatten)]
    ingress: super::ingress::IngressFlags,
}

#[derive(Args)]
pub(crate) struct Flags {
    /// Cluster name.
    #[arg(long, default_value = "dev", value_parser = cluster_name)]
    name: String,
    /// State directory. Defaults to /var/lib/corten-dev/NAME.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Number of control planes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    control_planes: u8,
    /// Number of worker nodes.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=100))]
    nodes: u8,
    /// Port of the API server on the host's loopback.
    #[arg(long, default_value_t = 6443)]
    port: u16,
    /// Directory of the CNI plugins.
    #[arg(long, default_value = "/usr/lib/cni", value_name = "DIR")]
    cni_bin_dir: PathBuf,
    /// Directory of image archives that every kubelet imports at startup.
    #[arg(long, value_name = "DIR")]
    image_archives: Option<PathBuf>,
}

/// The name becomes part of paths that `down` removes.
fn cluster_name(text: &str) -> Result<String, &'static str> {
    let is_path = matches!(text, "" | "." | "..") || text.contains('/');
    if is_path { Err("must be a name, not a path") } else { Ok(text.to_owned()) }
}

impl Flags {
    fn layout(self) -> Layout {
        let state = self.dir.unwrap_or_else(|| PathBuf::from("/var/lib/corten-dev").join(&self.name));
        Layout {
            state: std::path::absolute(&state).map_or(state, |path| path.components().collect()),
            name: self.name,
            control_planes: self.control_planes,
            node_count: self.nodes,
            port: self.port,
            cni_plugins: self.cni_bin_dir,
            image_archives: self.image_archives,
        }
    }
}

pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    let say = |text: &str| println!("[dev] {text}");
    match command {
        Command::Up(flags) => {
            let is_enabled = |addon: &str| !flags.disable.iter().any(|disabled| disabled == addon);
            let options = Options {
                outside_access: flags.outside_access,
                restart: !flags.no_restart,
                local_storage: is_enabled("local-storage"),
                service_load_balancer: is_enabled("servicelb"),
            };
            let layout = flags.cluster.layout();
            block_on(dev::up_with(&layout, options, &SystemClock, &say))?;
            flags.ingress.install(&layout.kubeconfigs())?;
            println!(
                "\nThe cluster is up. To use it:\n\n  export KUBECONFIG={}",
                layout.admin_kubeconfig().display()
            );
            println!("  kubectl get nodes");
            Ok(())
        }
        Command::Load { archives, cluster } => {
            let layout = cluster.layout();
            archives.iter().try_for_each(|archive| dev::load(&layout, archive, &say))
        }
        Command::Supervise { dir } => block_on(dev::supervise(&dir, &say)),
        Command::Down(flags) => dev::down(&flags.layout(), &say),
        Command::Status(flags) => {
            dev::status(&flags.layout())?.iter().for_each(|line| println!("{line}"));
            Ok(())
        }
    }
}
