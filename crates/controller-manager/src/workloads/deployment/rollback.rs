//! Goes back to an earlier revision when the annotation asks for it that clients of old
//! versions of the API set (upstream: `rollback.go`).

use std::sync::Arc;

use api::types::apps::v1::{Deployment, ReplicaSet};
use client::events::reference;
use reconcile::Action;

use super::revisions::{self, OWN, REVISION, ROLLBACK_TO};
use crate::objects::owners;

/// The revision that is asked for; 0: the last before the present one.
pub(super) fn wanted(deployment: &Deployment) -> Option<i64> {
    revisions::number(&deployment.metadata, ROLLBACK_TO)
}

/// The deployment with the template of the wanted revision, and what is said of it. Whatever
/// comes of it, it is not asked for again.
pub(super) fn actions(deployment: &Deployment, wanted: i64, sets: &[&Arc<ReplicaSet>]) -> Vec<Action> {
    let about = || reference(deployment);
    let numbered = sets.iter().filter_map(|set| Some((revisions::number(&set.metadata, REVISION)?, *set)));
    let mut numbered: Vec<(i64, &Arc<ReplicaSet>)> = numbered.collect();
    numbered.sort_by_key(|(revision, _)| -revision);
    let found = if wanted == 0 { numbered.get(1) } else { numbered.iter().find(|(one, _)| *one == wanted) };
    let mut changed = deployment.clone();
    let news = match found {
        None => {
            let text = match wanted {
                0 => "Unable to find last revision.",
                _ => "Unable to find the revision to rollback to.",
            };
            Action::warning(about(), "DeploymentRollbackRevisionNotFound", text)
        }
        Some((_, set)) if revisions::carries(set, deployment) => {
            let name = owners::name(deployment);
            let text =
                format!("The rollback revision contains the same template as current deployment {name:?}");
            Action::warning(about(), "DeploymentRollbackTemplateUnchanged", text)
        }
        Some((revision, set)) => {
            restore(&mut changed, set);
            let text =
                format!("Rolled back deployment {:?} to revision {revision}", owners::name(deployment));
            Action::normal(about(), "DeploymentRollback", text)
        }
    };
    if let Some(annotations) = &mut changed.metadata.annotations {
        annotations.remove(ROLLBACK_TO);
    }
    vec![Action::update(&changed), news]
}

/// Gives a deployment the template and the annotations that a replica set had from it.
fn restore(deployment: &mut Deployment, set: &ReplicaSet) {
    let template = set.spec.as_ref().and_then(|spec| spec.template.clone()).unwrap_or_default();
    if let Some(spec) = &mut deployment.spec {
        spec.template = revisions::bare(template);
    }
    let is_own = |name: &String| OWN.contains(&name.as_str());
    let annotations = deployment.metadata.annotations.get_or_insert_default();
    annotations.retain(|name, _| is_own(name));
    let theirs = set.metadata.annotations.iter().flatten().filter(|(name, _)| !is_own(name));
    annotations.extend(theirs.map(|(name, text)| (name.clone(), text.clone())));
}
