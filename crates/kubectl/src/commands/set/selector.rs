//! `set selector`.

use clap::Args;
use serde_json::Value;

use super::{Targets, split};
use crate::changes;
use crate::error::Error;
use crate::kube::Kube;
use crate::pods;

#[derive(Args)]
pub(super) struct SetSelector {
    /// TYPE NAME, or TYPE/NAME, and KEY=VALUE,...
    words: Vec<String>,
    #[command(flatten)]
    targets: Targets,
    /// Fail unless the object has this resourceVersion
    #[arg(long, default_value = "", value_name = "VERSION")]
    resource_version: String,
}

impl SetSelector {
    pub(super) async fn run(self, kube: &Kube) -> Result<(), Error> {
        let (words, pairs) = split(&self.words, |word| word.contains('='));
        let [pairs] = pairs.as_slice() else {
            return Err(Error::message("one selector is required"));
        };
        let labels = pods::pairs(pairs)?;
        let infos = self.targets.infos(kube, &words).await?;
        let how =
            changes::WriteFlags { required_version: self.resource_version.clone(), ..self.targets.how() };
        changes::change_each(kube, &infos, &how, |object, info| {
            if info.resource.kind != "Service" {
                return Err(Error::message(format!(
                    "setting a selector is only supported for Services, not for {}",
                    info.resource.kind
                )));
            }
            if !self.resource_version.is_empty() {
                object["metadata"]["resourceVersion"] = self.resource_version.as_str().into();
            }
            object["spec"]["selector"] = Value::Object(labels.clone());
            Ok(Some("selector updated".to_owned()))
        })
        .await
    }
}
