//! `kubeadm kubeconfig`.

use clap::Subcommand;
use daemon::{Clock as _, SystemClock};
use kubeadm::pki::kubeconfigs::{self, Server};
use kubeadm::pki::{Folder, Subject};

use super::HostFlags;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print a kubeconfig with a client certificate, which is valid for a year and cannot be revoked.
    User {
        /// User name.
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        client_name: String,
        /// Group of the user.
        #[arg(long, value_name = "GROUP")]
        org: Option<String>,
    },
}

pub(crate) fn run(Command::User { client_name, org }: Command) -> anyhow::Result<()> {
    let (host, now) = (HostFlags::default().host()?, SystemClock.now());
    let admin = client::Session::from_file(&host.kubeconfig("admin.conf"))?;
    anyhow::ensure!(host.pki.join("ca.key").exists(), "this host does not have the cluster CA's key");
    let authority = Folder::new(&host.pki).authority(now)?;
    let server = Server { cluster: "kubernetes", url: &admin.server, others: None };
    let subject = Subject::client(client_name, org.as_deref().as_slice());
    print!("{}", kubeconfigs::kubeconfig(server, &authority, &subject, now)?);
    Ok(())
}
