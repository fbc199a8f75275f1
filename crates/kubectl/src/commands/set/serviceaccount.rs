//! `set serviceaccount`.

use clap::Args;

use super::{Targets, spec_of};
use crate::changes;
use crate::error::Error;
use crate::kube::Kube;

#[derive(Args)]
pub(super) struct ServiceAccount {
    /// TYPE NAME, or TYPE/NAME, and the account
    words: Vec<String>,
    #[command(flatten)]
    targets: Targets,
}

impl ServiceAccount {
    pub(super) async fn run(self, kube: &Kube) -> Result<(), Error> {
        let Some((account, words)) = self.words.split_last() else {
            return Err(Error::message("serviceaccount is required"));
        };
        let infos = self.targets.infos(kube, words).await?;
        changes::change_each(kube, &infos, &self.targets.how(), |object, info| {
            let spec = spec_of(object, info)?;
            spec["serviceAccountName"] = account.clone().into();
            if spec.get("serviceAccount").is_some() {
                spec["serviceAccount"] = account.clone().into();
            }
            Ok(Some("serviceaccount updated".to_owned()))
        })
        .await
    }
}
