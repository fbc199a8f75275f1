//! `console`: the web console on a loopback port, as the kubeconfig's user.

mod backend;
mod browser;
mod snapshot;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use web_console::{Assets, Server};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::{printers, terminal};
use backend::KubeBackend;

#[derive(Args)]
pub(crate) struct Console {
    /// Port on 127.0.0.1; 0 picks a free one
    #[arg(short = 'p', long, default_value_t = 0)]
    port: u16,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Serve the pages from this directory instead of the embedded ones
    #[arg(long, hide = true, env = "KUBECTL_CONSOLE_ASSETS", value_name = "DIR")]
    assets: Option<PathBuf>,
}

impl Verb for Console {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        // Connection errors, and the prompts of credential plugins, belong in the terminal.
        kube.discovery().await?;
        let assets = match self.assets {
            Some(directory) => Assets::Directory(directory),
            None => Assets::embedded()?,
        };
        let server = Server::bind(self.port, assets)
            .await
            .map_err(|error| Error::message(format!("cannot listen on 127.0.0.1:{}: {error}", self.port)))?;
        let backend = KubeBackend::new(kube)?;
        printers::line(server.url())?;
        eprintln!("This URL grants your access to the cluster; keep it private. Press Ctrl-C to stop.");
        if std::env::var_os("SSH_CONNECTION").is_some() {
            eprintln!("To reach it from your own machine: ssh -L {0}:127.0.0.1:{0} THIS_HOST", server.port());
        }
        let launch = async {
            if !self.no_browser
                && std::io::stdout().is_terminal()
                && let Err(error) = browser::open(&server.url()).await
            {
                eprintln!("Warning: cannot open a browser: {error}");
            }
        };
        tokio::select! {
            (never, ()) = futures::future::join(server.serve(&backend), launch) => match never {},
            signal = terminal::ended() => Ok(signal.map(drop)?),
        }
    }
}
