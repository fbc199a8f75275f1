//! Finds the claims, volumes and Secrets that a write would make a controller remove, and refuses that write.
//!
//! References to owners that are gone are never written; see `owners`.

use api::json::Fields as _;
use api::{Reason, Status};
use change_history::{Change, ChangeQuery, Operation};
use client::Target;
use serde_json::Value;

use crate::cluster::{Cluster, Error, apps_target, core_target, find};
use crate::history::{History, in_namespace, is_unavailable, since};
use crate::request::ObjectName;
use crate::step::Step;
use crate::timeline::time_of;
use crate::{incident, kinds, usage, volumes};

/// Bounds the requests for one StatefulSet.
const MAX_ORDINALS: usize = 1000;
/// Annotations and labels that keep Helm, Argo CD and Flux from pruning an object, with a part of their value.
const PRUNE_PROTECTIONS: [(&str, &str); 3] = [
    ("helm.sh/resource-policy", "keep"),
    ("argocd.argoproj.io/sync-options", "=false"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

pub(crate) async fn check<C: Cluster>(
    history: &mut History<'_, C>,
    steps: &mut [Step],
    force: bool,
) -> Result<(), Error> {
    let claims = steps.iter().filter(|step| step.awaits_data && step.writes());
    let rebound: Vec<String> = claims.map(|step| kinds::volume_of(&step.former).to_owned()).collect();
    let cluster = history.cluster;
    for step in steps.iter_mut().filter(|step| step.writes()) {
        let is_update = !step.creates();
        let removes = match step.object.group_kind() {
            _ if is_update && loses_protection(step) => vec![step.object.clone()],
            ("", "PersistentVolume") if is_update => of_volume(cluster, step, &rebound).await?,
            ("apps", "StatefulSet") => of_scaling(cluster, step.live.as_ref(), &step.desired).await?,
            ("autoscaling", "HorizontalPodAutoscaler") => of_autoscaler(cluster, step).await?,
            _ if is_update && kinds::is_custom(&step.object) => of_operator(history, step).await?,
            _ => Vec::new(),
        };
        if removes.is_empty() {
            continue;
        }
        let names: Vec<String> = removes.iter().map(ToString::to_string).collect();
        let names = names.join(", ");
        if force {
            step.add_note(&format!("a controller may then DELETE {names}"));
        } else {
            step.lose(format!("a controller may then delete {names}; to accept that, pass --force"));
        }
        step.removes = removes;
    }
    Ok(())
}

fn loses_protection(step: &Step) -> bool {
    let is_protected = |state: &Value, (key, value): (&str, &str)| {
        ["annotations", "labels"].iter().any(|map| state["metadata"][*map].text(key).contains(value))
    };
    let live = step.live.as_ref().unwrap_or(&Value::Null);
    (step.object.holds_data() || step.object.has_contents())
        && PRUNE_PROTECTIONS
            .into_iter()
            .any(|key| is_protected(live, key) && !is_protected(&step.desired, key))
}

/// A volume is reclaimed once the claim in its `claimRef` is gone, unless it is retained.
async fn of_volume(
    cluster: &impl Cluster,
    step: &mut Step,
    rebound: &[String],
) -> Result<Vec<ObjectName>, Status> {
    let live = step.live.clone().unwrap_or_default();
    let (holder, wanted) = (&live["spec"]["claimRef"], &step.desired["spec"]["claimRef"]);
    if holder["uid"] != wanted["uid"] && volumes::has_claim(cluster, &live).await? {
        // The claim that has it now would be Lost.
        return Ok(vec![ObjectName::new(
            "v1",
            "PersistentVolumeClaim",
            holder.text("namespace"),
            holder.text("name"),
        )]);
    }
    let is_unchanged = holder["uid"] == wanted["uid"] && !volumes::is_retained(&live);
    if is_unchanged
        || volumes::is_retained(&step.desired)
        || !wanted.has("uid")
        || volumes::has_claim(cluster, &step.desired).await?
    {
        return Ok(Vec::new());
    }
    if rebound.contains(&step.object.name)
        && step.desired["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    {
        step.desired = volumes::retained(&step.desired, None);
        step.add_note("its reclaim policy becomes Delete only once its claim is bound");
        return Ok(Vec::new());
    }
    Ok(vec![step.object.clone()])
}

/// With `whenScaled: Delete`, the claims of each Pod outside the ordinals go with it.
async fn of_scaling(
    cluster: &impl Cluster,
    live: Option<&Value>,
    desired: &Value,
) -> Result<Vec<ObjectName>, Status> {
    let deletes = |set: &Value| set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
    let (namespace, name) = (desired["metadata"].text("namespace"), kinds::name(desired));
    let (before, after) = (live.map(usage::ordinals).unwrap_or_default(), usage::ordinals(desired));
    if !deletes(desired) || live.is_some_and(deletes) && before == after {
        return Ok(Vec::new());
    }
    let mut removed = Vec::new();
    // Pods beyond the live ordinals are still being scaled down, or were orphaned.
    let outside = (before.start..after.start.min(before.end)).chain(after.end.max(before.start)..);
    for ordinal in outside.take(MAX_ORDINALS) {
        if !before.contains(&ordinal)
            && !may_exist(cluster, &core_target("pods", namespace, &format!("{name}-{ordinal}")), false)
                .await?
        {
            break;
        }
        for template in desired["spec"].list("volumeClaimTemplates") {
            let claim = format!("{}-{name}-{ordinal}", kinds::name(template));
            if may_exist(cluster, &core_target("persistentvolumeclaims", namespace, &claim), true).await? {
                removed.push(ObjectName::new("v1", "PersistentVolumeClaim", namespace, &claim));
            }
        }
    }
    Ok(removed)
}

/// Lower bounds let an autoscaler scale its StatefulSet down.
async fn of_autoscaler(cluster: &impl Cluster, step: &Step) -> Result<Vec<ObjectName>, Status> {
    let spec = &step.desired["spec"];
    if spec["scaleTargetRef"]["kind"] != "StatefulSet" {
        return Ok(Vec::new());
    }
    let target = apps_target("statefulsets", &step.object.namespace, spec["scaleTargetRef"].text("name"));
    let Some(set) = find(cluster, &target).await? else { return Ok(Vec::new()) };
    let minimum = |state: &Value| state["spec"].int("minReplicas").unwrap_or(1);
    let is_lowered = step.live.as_ref().is_some_and(|live| minimum(&step.desired) < minimum(live));
    let bound = if is_lowered { Some(minimum(&step.desired)) } else { spec.int("maxReplicas") };
    let mut scaled = set.clone();
    scaled["spec"]["replicas"] = bound.min(set["spec"].int("replicas")).into();
    of_scaling(cluster, Some(&set), &scaled).await
}

/// Finds the objects that an operator or a GitOps controller may prune when an update is reverted.
async fn of_operator<C: Cluster>(
    history: &mut History<'_, C>,
    step: &Step,
) -> Result<Vec<ObjectName>, Error> {
    let (update, live) = (&step.change, step.live.as_ref().unwrap_or(&Value::Null));
    if step.undoes_deletion() || live["spec"] == step.desired["spec"] {
        return Ok(Vec::new());
    }
    let is_new = |change: &Change| change.operation == Operation::Create && change.revision > update.revision;
    let namespace = if incident::is_gitops(update) { "" } else { &step.object.namespace };
    let mut removed = Vec::new();
    for resource in ["persistentvolumeclaims", "secrets"] {
        let scope = ChangeQuery { resource: resource.to_owned(), ..in_namespace(namespace) };
        let created = match history.list(since(time_of(update), scope, false), is_new).await {
            Err(error) if is_unavailable(&error) => {
                let object = &step.object;
                history.warnings.insert(format!(
                    "the controller of {object} may delete {resource} that cannot be listed: {error}"
                ));
                continue;
            }
            listing => listing?.timelines,
        };
        for (object, creations) in created {
            let state =
                find(history.cluster, &core_target(resource, &object.namespace, &object.name)).await?;
            let belongs =
                |state: &Value| creations.iter().any(|one| incident::is_reaction(update, live, one, state));
            removed.extend(state.as_ref().is_some_and(belongs).then_some(object));
        }
    }
    Ok(removed)
}

/// `unreadable` is the answer for an object that the user may not read.
async fn may_exist(cluster: &impl Cluster, target: &Target, unreadable: bool) -> Result<bool, Status> {
    match find(cluster, target).await {
        Err(status) if status.reason == Reason::Forbidden => Ok(unreadable),
        found => Ok(found?.is_some()),
    }
}
