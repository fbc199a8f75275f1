//! Pods without a Node. The advice is for the Node that needs the smallest change, and covers all
//! of that Node's obstacles.

use api::pod_resources::parse_list;
use api::types::apps::v1::Deployment;
use api::types::core::v1::{Event, Node, PersistentVolumeClaim, Pod, Toleration};
use component_rules::typed::{at, condition, is_true, items, number, text, text_or};
use serde::Deserialize;
use serde_json::json;

use super::control_plane::{SCHEDULER, leader};
use super::node::{PRESSURES, conditions_among};
use super::node_filters::Obstacle;
use super::parse::{claim_names, containers, mentions, near_miss, parse_selector};
use super::template::Template;
use super::{node_filters, storage};
use crate::command::{Effect, Impact, Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, rest_path};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{RECENT, Request, Snapshot, last_seen};

/// A Pod's `verdict` subresource, which only Corten serves.
#[derive(Deserialize)]
struct Verdict {
    refusals: Option<Vec<Refusal>>,
    general: Option<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    node: Option<String>,
    plugin: Option<String>,
    remedy: Option<String>,
}

pub(super) fn explain(snapshot: &Snapshot, pod: &Pod, template: &Template) -> Finding {
    let is_overdue = snapshot.is_past_grace(&pod.metadata);
    if let Some(gates) = at!(pod.spec.scheduling_gates).filter(|gates| !gates.is_empty()) {
        return Finding::failing(
            Reason::SchedulingGated,
            format!("is SchedulingGated: {}", abridged(gates.iter().map(|gate| &gate.name))),
        )
        .remedy("check the controllers that own these gates, or remove the gates")
        .choice(Script::patch(&pod.reference(), &json!({"spec": {"schedulingGates": null}})))
        .once_overdue(is_overdue);
    }
    let Some(condition) = condition!(pod, "PodScheduled") else {
        return unprocessed(pod, template).once_overdue(is_overdue);
    };
    if let Some(node) = at!(pod.status.nominated_node_name)
        .filter(|_| snapshot.age(at!(condition.last_transition_time)) < RECENT)
    {
        return Finding::progressing(format!("is Pending, and nominated for Node {node}"))
            .because(unbound_claims(snapshot, pod));
    }
    if is_placeholder(pod) {
        return Finding::notice(
            Reason::Placeholder,
            "is Pending, as a placeholder with a negative priority may be",
        );
    }
    let message = text(at!(condition.message)).split(" preemption:").next().unwrap_or_default();
    let pending = Finding::failing(Reason::Unschedulable, format!("is Pending (Unschedulable): {message}"))
        .with_message(message)
        .record(|evidence| {
            let short = ["cpu", "memory"]
                .into_iter()
                .filter(|name| message.contains(&format!("Insufficient {name}")));
            evidence.shortages.extend(short.map(str::to_owned));
        });
    let claims = unbound_claims(snapshot, pod);
    if !claims.is_empty()
        && mentions(message, &["persistentvolumeclaim", "persistent volumes to bind", "volumebinding"])
    {
        return pending.because(claims).once_overdue(is_overdue);
    }
    let finding = match node_filters::rank(snapshot, pod) {
        Ok(nodes) if nodes.is_empty() => return pending.remedy("join a Node to the cluster"),
        Ok(nodes) if !nodes[0].1.is_empty() => {
            let describe = |obstacles: &[Obstacle<'_>]| {
                obstacles.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
            };
            let details =
                nodes.iter().map(|(node, obstacles)| format!("{}: {}", node.name(), describe(obstacles)));
            let (node, obstacles) = &nodes[0];
            let finding = Finding::failing(
                Reason::Unschedulable,
                format!(
                    "is Pending (Unschedulable); the closest Node is {}: {}",
                    node.name(),
                    describe(obstacles)
                ),
            );
            let mut finding = finding.details([message]).details(details.skip(1)).with_message(message);
            finding.evidence.shortages.extend(obstacles.iter().filter_map(Obstacle::shortage));
            // The template is not at fault in these cases, so no rollback is suggested.
            if let Some(finding) = surge_deadlock(snapshot, pod, template, &finding, node, obstacles)
                .or_else(|| preempted(snapshot, pod, &finding, obstacles))
            {
                return finding;
            }
            match shared_claim(snapshot, pod, &nodes) {
                Some(advice) => {
                    finding.remedy(advice).with_impacts([Impact::ScaleDown(template.object.clone())])
                }
                None => advise(snapshot, finding, pod, template, node, obstacles),
            }
        }
        Ok(nodes) => scheduler_advice(snapshot, pod, template, pending, Some(nodes[0].0)),
        Err(_) => scheduler_advice(snapshot, pod, template, pending, None),
    };
    template.blame(
        finding,
        &["resources", "nodeSelector", "ffinity", "tolerations", "topologySpread", "hostPort", "replicas"],
    )
}

/// A Pod that reserves spare capacity, and is meant to give way.
fn is_placeholder(pod: &Pod) -> bool {
    let images: Vec<&str> = containers(pod).map(|container| text(at!(container.image))).collect();
    let names = format!("{} {} {}", pod.name(), text(at!(pod.spec.priority_class_name)), images.join(" "));
    number(at!(pod.spec.priority)) < 0
        && mentions(&names, &["pause", "placeholder", "overprovision", "balloon", "headroom", "reserv"])
}

/// The replacement of a Pod whose place was given to one that is still there.
fn preempted(
    snapshot: &Snapshot,
    pod: &Pod,
    pending: &Finding,
    obstacles: &[Obstacle<'_>],
) -> Option<Finding> {
    obstacles
        .iter()
        .find(|obstacle| matches!(obstacle, Obstacle::Insufficient { .. } | Obstacle::HostPort { .. }))?;
    let prefix = text_or(at!(pod.metadata.generate_name), pod.name());
    let events =
        snapshot.event_index(pod.namespace(), "reason", "Preempted").ok()?.in_namespace(pod.namespace());
    let events = events.iter().flat_map(Entry::decode::<Event>);
    let event = events
        .filter(|&event| text(at!(event.involved_object.name)).starts_with(prefix))
        .max_by_key(|event| last_seen(event))?;
    let words: Vec<&str> = text(at!(event.message)).split([' ', ',', ';']).collect();
    let ["Preempted", "by", "pod", uid, "on", "node", node, ..] = words[..] else { return None };
    // The name becomes part of a URL.
    snapshot.entry::<Node>("", node).ok()??;
    let mut others = snapshot.pods_on(node).ok()?.into_iter().flat_map(Entry::decode::<Pod>);
    let winner = others.find(|&other| text(at!(other.metadata.uid)) == uid)?;
    let says = format!(
        "is Pending: its predecessor was preempted on Node {node} by {} in namespace {}",
        Template::of(snapshot, winner).object,
        winner.namespace()
    );
    let priorities = format!(
        "Pod {} has priority {} (PriorityClass {}), and this one has {}",
        winner.name(),
        number(at!(winner.spec.priority)),
        text_or(at!(winner.spec.priority_class_name), "none"),
        number(at!(pod.spec.priority))
    );
    let finding = Finding::failing(Reason::Preempted, says).details([&priorities, &pending.says]);
    Some(finding.remedy("add capacity for both, or change their PriorityClasses"))
}

fn unprocessed(pod: &Pod, template: &Template) -> Finding {
    let scheduler = text_or(at!(pod.spec.scheduler_name), "default-scheduler");
    let says = format!("is Pending, and not yet processed by {scheduler}");
    if scheduler == "default-scheduler" {
        let claims = claim_names(pod).map(|claim| Link::to::<PersistentVolumeClaim>(pod.namespace(), &claim));
        return Finding::unknown(Reason::Pending, says)
            .remedy("check the log of kube-scheduler")
            .because([leader(SCHEDULER)])
            .because(claims);
    }
    let finding = Finding::failing(Reason::SchedulerNotRunning, says)
        .remedy("start that scheduler, or use the default one");
    template.blame(
        finding.choice(template.patch(&json!({"schedulerName": "default-scheduler"}))),
        &["schedulerName"],
    )
}

fn unbound_claims(snapshot: &Snapshot, pod: &Pod) -> Vec<Link> {
    let links = claim_names(pod).filter_map(|name| {
        match snapshot.entry::<PersistentVolumeClaim>(pod.namespace(), &name).ok()? {
            Some(claim) if claim.status.phase == "Bound" && claim.is_active() => None,
            Some(_) => Some(Link::to::<PersistentVolumeClaim>(pod.namespace(), &name)),
            None => storage::missing_claim(snapshot, pod.namespace(), &name),
        }
    });
    links.collect()
}

fn advise(
    snapshot: &Snapshot,
    mut finding: Finding,
    pod: &Pod,
    template: &Template,
    node: &Node,
    obstacles: &[Obstacle<'_>],
) -> Finding {
    let (mut advice, mut scripts) = (Vec::new(), Vec::new());
    for obstacle in obstacles {
        let (words, script) = match misspelt_affinity(snapshot, pod, obstacle) {
            Some(words) => (words, Some(kubectl!(pod.namespace(), "edit", template.object))),
            None => remove_obstacle(pod, template, node, obstacle),
        };
        finding = match obstacle {
            Obstacle::Unhealthy(_) if obstacles.len() == 1 => {
                let tainting = [&PRESSURES[..], &["Ready", "NetworkUnavailable"][..]].concat();
                finding.because(conditions_among(snapshot, node, &tainting)).once_overdue(false)
            }
            Obstacle::Cordoned if obstacles.len() == 1 => {
                let cordon = Finding::failing(
                    Reason::NodeCordoned,
                    "is cordoned (SchedulingDisabled), and Pods fit nowhere else",
                )
                .remedy(&words)
                .choice(script.clone());
                finding
                    .because([cordon.suspect(node.reference(), &["unschedulable"]).about(node.reference())])
            }
            Obstacle::AntiAffinity(_) | Obstacle::HostPort { .. } => {
                finding.with_impacts([Impact::ScaleDown(template.object.clone())])
            }
            Obstacle::Taints(_) => finding.suspect(node.reference(), &["taints"]),
            _ => finding,
        };
        advice.push(words);
        scripts.push(script);
    }
    let script = scripts
        .into_iter()
        .collect::<Option<Vec<_>>>()
        .and_then(|scripts| scripts.into_iter().reduce(Script::then));
    finding = finding.remedy(advice.join("; and ")).choice(script);
    match obstacles {
        [Obstacle::Label { key, wanted, actual: None }] => {
            finding.choice(kubectl!("", "label", node.reference(), format!("{key}={wanted}")))
        }
        _ => finding,
    }
}

/// The advice for a Pod that must keep away from another, and shares a volume on that one's Node.
fn shared_claim(snapshot: &Snapshot, pod: &Pod, nodes: &[(&Node, Vec<Obstacle<'_>>)]) -> Option<String> {
    let mut obstacles = nodes.iter().flat_map(|(_, obstacles)| obstacles);
    obstacles.clone().find(|obstacle| matches!(obstacle, Obstacle::Volume(_)))?;
    let name = obstacles.find_map(|obstacle| match obstacle {
        Obstacle::AntiAffinity(name) => Some(*name),
        _ => None,
    })?;
    let other = snapshot.get::<Pod>(pod.namespace(), name).ok()??;
    let claim = claim_names(pod).find(|claim| claim_names(other).any(|own| own == *claim))?;
    Some(format!(
        "the Pods share PersistentVolumeClaim {claim}, which is bound to one Node, while anti-affinity demands \
         different Nodes: run one replica, or a StatefulSet with a claim for each"
    ))
}

/// The advice for a required pod affinity that nearly matches a Pod.
fn misspelt_affinity(snapshot: &Snapshot, pod: &Pod, obstacle: &Obstacle<'_>) -> Option<String> {
    let Obstacle::PodAffinity(selector) = obstacle else { return None };
    let others = snapshot.entries::<Pod>(pod.namespace()).ok()?;
    if others.iter().any(|other| selector.matches(&other.metadata.labels)) {
        return None;
    }
    let mut terms =
        items(at!(pod.spec.affinity.pod_affinity.required_during_scheduling_ignored_during_execution));
    let term =
        terms.find(|&term| parse_selector(at!(term.label_selector)).to_string() == selector.to_string())?;
    others.iter().filter(|other| other.is_active() && !other.spec.node_name.is_empty()).find_map(|other| {
        let miss = near_miss(at!(term.label_selector), &other.metadata.labels)?;
        Some(format!("correct the pod affinity if it means Pod {}: it selects {miss}", other.metadata.name))
    })
}

fn relax_selector(template: &Template, key: &str, actual: Option<&str>) -> (String, Option<Script>) {
    let (advice, value) = match key.ends_with("/hostname") {
        true => ("remove the host name from nodeSelector, or name a Node that can run the Pod", None),
        false if actual.is_some() && key.starts_with("kubernetes.io/") => {
            ("correct nodeSelector, or add such a Node; the kubelet sets this label", actual)
        }
        false => ("correct nodeSelector, or label a Node", actual),
    };
    (advice.into(), template.patch(&json!({"nodeSelector": {key: value}})))
}

fn remove_obstacle(
    pod: &Pod,
    template: &Template,
    node: &Node,
    obstacle: &Obstacle<'_>,
) -> (String, Option<Script>) {
    let name = node.name();
    let relax = |field: &str| {
        template
            .patch(&json!({"affinity": {field: {"requiredDuringSchedulingIgnoredDuringExecution": null}}}))
    };
    match obstacle {
        Obstacle::Unhealthy(_) => (format!("repair {name}"), None),
        Obstacle::Cordoned => {
            (format!("uncordon {name} when its maintenance is over"), Some(kubectl!("", "uncordon", name)))
        }
        Obstacle::Taints(taints) => {
            // The patch replaces the list. Admission adds its default tolerations again.
            let kept = items(at!(pod.spec.tolerations)).filter(|kept| {
                kept.toleration_seconds != Some(300)
                    || !text(at!(kept.key)).starts_with("node.kubernetes.io/")
            });
            let added = taints.iter().map(|taint| Toleration {
                key: Some(taint.key.clone()),
                value: taint.value.clone(),
                effect: Some(taint.effect.clone()),
                ..Toleration::default()
            });
            let tolerations: Vec<_> = kept.cloned().chain(added).collect();
            (
                format!("tolerate the taint, or remove it from {name}"),
                template.patch(&json!({"tolerations": tolerations})),
            )
        }
        Obstacle::Label { key, actual, .. } => relax_selector(template, key, actual.map(String::as_str)),
        Obstacle::NodeAffinity(_) => {
            ("correct the required node affinity, or label a Node".into(), relax("nodeAffinity"))
        }
        Obstacle::PodAffinity(_) => {
            ("start a matching Pod, or drop the required pod affinity".into(), relax("podAffinity"))
        }
        Obstacle::AntiAffinity(_) => (
            "add a Node, run fewer replicas, or drop the required pod anti-affinity".into(),
            relax("podAntiAffinity"),
        ),
        Obstacle::Volume(volume) => (
            format!(
                "bring back the Node of PersistentVolume {volume}, or use another claim. If a local-path volume is \
                 in a backup: kubeadm restore --volumes --to-node NODE"
            ),
            None,
        ),
        Obstacle::HostPort { port, .. } => {
            let container =
                containers(pod).find(|&container| items(at!(container.ports)).any(|own| own == *port));
            let patch = json!({"ports": [{"containerPort": port.container_port, "hostPort": null}]});
            let script = template.patch_container(pod, text(at!(container.name)), patch);
            (
                "use a Service instead of the hostPort, or run fewer replicas".into(),
                script.filter(|_| !is_true(at!(pod.spec.host_network))),
            )
        }
        Obstacle::Insufficient { resource, .. } if resource == "pods" => {
            ("add a Node, or raise the kubelet's maxPods".into(), None)
        }
        Obstacle::Insufficient { resource, allocatable, .. } => {
            let largest = containers(pod)
                .max_by_key(|&container| parse_list(at!(container.resources.requests)).remove(resource));
            let (advice, resources) = match allocatable.is_zero() {
                true => (
                    format!("add a Node or device plugin that provides {resource}, or drop the request"),
                    json!({"requests": {resource: null}, "limits": {resource: null}}),
                ),
                false => (
                    format!("lower the {resource} request, or add capacity"),
                    json!({"requests": {resource: format!("<{resource}>")}}),
                ),
            };
            (advice, template.patch_container(pod, text(at!(largest.name)), json!({"resources": resources})))
        }
    }
}

/// A rolling update whose new Pod needs the place of an old one.
fn surge_deadlock(
    snapshot: &Snapshot,
    pod: &Pod,
    template: &Template,
    finding: &Finding,
    node: &Node,
    obstacles: &[Obstacle<'_>],
) -> Option<Finding> {
    if !template.object.is::<Deployment>() {
        return None;
    }
    let neighbours = snapshot.pods_on(node.name()).unwrap_or_default().into_iter();
    let siblings = neighbours.filter(|other| {
        other.metadata.namespace == pod.namespace() && other.metadata.name.starts_with(&template.object.name)
    });
    let mut older = siblings
        .filter(|other| other.metadata.owner_references != pod.metadata.owner_references)
        .flat_map(Entry::decode::<Pod>);
    let old = older.find(|old| Template::of(snapshot, *old).object == template.object)?;
    let is_freed = |obstacle: &Obstacle<'_>| match obstacle {
        Obstacle::HostPort { user, .. } | Obstacle::AntiAffinity(user) => *user == old.name(),
        Obstacle::Insufficient { resource, requested, free, .. } => {
            node_filters::requests(old).get(resource).is_some_and(|held| *free + *held >= *requested)
        }
        _ => false,
    };
    let deployment = snapshot.get::<Deployment>(pod.namespace(), &template.object.name).ok().flatten();
    if !obstacles.iter().all(is_freed) {
        return None;
    }
    if number(at!(deployment.status.available_replicas)) < number(at!(deployment.spec.replicas)) {
        return Some(Finding::progressing("is Pending until the rollout removes an old Pod"));
    }
    let patch = json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}});
    // A single replica is down while it is replaced.
    let effect = if number(at!(deployment.spec.replicas)) > 1 { Effect::Fix } else { Effect::Choice };
    let finding =
        finding.clone().remedy("the rolling update needs the old Pod's place: let it stop the old Pod first");
    Some(finding.script(effect, Some(Script::patch(&template.object, &patch))))
}

/// For constraints that only the scheduler evaluates, and for users who may not list Nodes.
fn scheduler_advice(
    snapshot: &Snapshot,
    pod: &Pod,
    template: &Template,
    pending: Finding,
    candidate: Option<&Node>,
) -> Finding {
    let constraints = items(at!(pod.spec.topology_spread_constraints));
    if pending.evidence.message.contains("topology spread") {
        let relaxed = constraints
            .clone()
            .map(|spread| json!({"topologyKey": spread.topology_key, "whenUnsatisfiable": "ScheduleAnyway"}));
        return pending
            .details(constraints.map(|spread| {
                format!(
                    "topologyKey {}, maxSkew {}, {}",
                    spread.topology_key, spread.max_skew, spread.when_unsatisfiable
                )
            }))
            .remedy("label or add Nodes for that topology, or make the constraint a preference")
            .choice(template.patch(&json!({"topologySpreadConstraints": relaxed.collect::<Vec<_>>()})));
    }
    let path = format!("{}/verdict", rest_path("v1", pod.namespace(), "pods", pod.name()));
    let verdict = snapshot.document::<Verdict>(Request::Proxied(path)).ok();
    let verdict = verdict.as_ref();
    // The scheduler stops at a Node's first failing filter, so a taint may hide other obstacles.
    let refusals = items(at!(verdict.refusals))
        .filter(|refusal| candidate.is_none_or(|node| refusal.node == node.metadata.name));
    let refusal = refusals.min_by_key(|&refusal| {
        ["NodeAffinity", "NodeUnschedulable", "TaintToleration"]
            .iter()
            .position(|early| *early == text(at!(refusal.plugin)))
    });
    let finding = match at!(refusal.remedy).or(at!(verdict.general.remedy)) {
        Some(advice) => pending.remedy(advice),
        None => pending.inspect(kubectl!(pod.namespace(), "describe", pod.reference())),
    };
    // A Node that fits by now may still hold a terminating Pod.
    finding.once_overdue(candidate.is_none() || snapshot.is_past_grace(&pod.metadata))
}
