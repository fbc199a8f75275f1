//! `plugin list`: the commands that others add.

use clap::{Args, Subcommand};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::{plugin, printers};

#[derive(Args)]
pub(crate) struct Plugin {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the kubectl-NAME executables on $PATH
    List {
        /// Print file names without their directories
        #[arg(long)]
        name_only: bool,
    },
}

impl Verb for Plugin {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let Action::List { name_only } = self.action;
        let all = plugin::all(&kube.root);
        if all.is_empty() {
            return Err(Error::message("unable to find any kubectl plugins in your PATH"));
        }
        printers::line("The following compatible plugins are available:\n")?;
        for (path, warning) in &all {
            let name = path.file_name().filter(|_| name_only).map(std::path::Path::new);
            printers::line(name.unwrap_or(path).display().to_string())?;
            if let Some(warning) = warning {
                eprintln!("  - warning: {warning}");
            }
        }
        match all.iter().filter(|(_, warning)| warning.is_some()).count() {
            0 => Ok(()),
            1 => Err(Error::message("one plugin warning was found")),
            many => Err(Error::message(format!("{many} plugin warnings were found"))),
        }
    }
}
