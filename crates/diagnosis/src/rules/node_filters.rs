//! Evaluates every scheduling filter for a Node. The scheduler stops at the first that fails,
//! which does not tell whether removing that obstacle would help.

use std::fmt;

use api::pod_resources::{PodResources, ResourceList, parse_list};
use api::types::core::v1::{
    ContainerPort, Node, NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Taint,
};
use api::{LabelSelector, Quantity};
use component_rules::node_affinity::NodeTerms;
use component_rules::taints::is_tolerated;
use component_rules::typed::{at, entries, is_true, items, joined, lookup, number, text, text_or};
use network_policy::pods::container_ports;

use super::parse::{claim_names, parse_selector};
use crate::object_list::Entry;
use crate::object_ref::Kind as _;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

/// The best Nodes, for which the other Pods are read.
const MAX_NODES: usize = 8;
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

pub(super) enum Obstacle<'a> {
    /// A taint that follows a Node condition.
    Unhealthy(&'a Taint),
    Cordoned,
    Taints(Vec<&'a Taint>),
    Label {
        key: &'a str,
        wanted: &'a str,
        actual: Option<&'a String>,
    },
    NodeAffinity(&'a NodeSelector),
    Volume(&'a str),
    Insufficient {
        resource: String,
        requested: Quantity,
        free: Quantity,
        allocatable: Quantity,
    },
    HostPort {
        port: &'a ContainerPort,
        user: &'a str,
    },
    PodAffinity(LabelSelector),
    AntiAffinity(&'a str),
}

/// The Nodes that are closest to fitting, with their obstacles; the closest first.
pub(super) fn rank<'a>(snapshot: &'a Snapshot, pod: &'a Pod) -> Read<Vec<(&'a Node, Vec<Obstacle<'a>>)>> {
    let Some(spec) = &pod.spec else { return Ok(Vec::new()) };
    let (requested, volumes) = (requests(pod), bound_volumes(snapshot, pod));
    let cost = |obstacles: &[Obstacle<'_>]| obstacles.iter().map(Obstacle::cost).sum::<u32>();
    let mut nodes = Vec::new();
    for node in snapshot.list::<Node>("")? {
        let mut obstacles = placement(spec, node);
        let elsewhere = volumes.iter().filter(|(_, terms)| !terms.matches(node));
        obstacles.extend(elsewhere.map(|(name, _)| Obstacle::Volume(name)));
        nodes.push((node, obstacles));
    }
    nodes.sort_by_cached_key(|(node, obstacles)| cost(obstacles) + cost(&shortages(&requested, node, &[])));
    nodes.truncate(MAX_NODES);
    for (node, obstacles) in &mut nodes {
        let others: Vec<&Pod> =
            snapshot.pods_on(node.name()).unwrap_or_default().into_iter().flat_map(Entry::decode).collect();
        obstacles.extend(shortages(&requested, node, &others));
        obstacles.extend(port_conflict(pod, &others));
        obstacles.extend(pod_affinity(snapshot, pod, node)?);
    }
    nodes.sort_by_key(|(_, obstacles)| cost(obstacles));
    Ok(nodes)
}

pub(super) fn requests(pod: &Pod) -> ResourceList {
    let mut requests = at!(pod.spec).map(|spec| PodResources::from_spec(spec).requests()).unwrap_or_default();
    requests.insert("pods".into(), Quantity::from_units(1));
    requests
}

/// The obstacles from a Node's labels and taints.
pub(super) fn placement<'a>(spec: &'a PodSpec, node: &'a Node) -> Vec<Obstacle<'a>> {
    let mut obstacles = Vec::new();
    for (key, wanted) in entries(at!(spec.node_selector)) {
        let actual = lookup(at!(node.metadata.labels), key);
        obstacles.extend((actual != Some(wanted)).then_some(Obstacle::Label { key, wanted, actual }));
    }
    let affinity = at!(spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution);
    obstacles
        .extend(affinity.filter(|terms| !NodeTerms::new(terms).matches(node)).map(Obstacle::NodeAffinity));
    let repels = |taint: &Taint| {
        taint.effect != "PreferNoSchedule" && !is_tolerated(taint, items(at!(spec.tolerations)).as_slice())
    };
    let cordon = Taint { key: CORDON_TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() };
    obstacles
        .extend((is_true(at!(node.spec.unschedulable)) && repels(&cordon)).then_some(Obstacle::Cordoned));
    let taints = items(at!(node.spec.taints)).filter(|taint| taint.key != CORDON_TAINT && repels(taint));
    let follows_condition =
        |key: &str| key.starts_with("node.kubernetes.io/") && !key.ends_with("out-of-service");
    let (conditions, taints): (Vec<_>, Vec<_>) = taints.partition(|taint| follows_condition(&taint.key));
    obstacles.extend(conditions.first().map(|taint| Obstacle::Unhealthy(taint)));
    obstacles.extend((!taints.is_empty()).then_some(Obstacle::Taints(taints)));
    obstacles
}

fn bound_volumes<'a>(snapshot: &'a Snapshot, pod: &Pod) -> Vec<(&'a str, NodeTerms)> {
    let volumes = claim_names(pod).filter_map(|name| {
        let claim = snapshot.get::<PersistentVolumeClaim>(pod.namespace(), &name).ok()??;
        let volume = snapshot.get::<PersistentVolume>("", at!(claim.spec.volume_name)?).ok()??;
        Some((volume.name(), NodeTerms::new(at!(volume.spec.node_affinity.required)?)))
    });
    volumes.collect()
}

fn shortages(requested: &ResourceList, node: &Node, others: &[&Pod]) -> Vec<Obstacle<'static>> {
    let (capacity, mut used) = (parse_list(at!(node.status.allocatable)), ResourceList::new());
    others.iter().for_each(|other| api::pod_resources::add(&mut used, &requests(other)));
    let shortages = requested.iter().filter_map(|(resource, &requested)| {
        let [allocatable, used] =
            [&capacity, &used].map(|list| list.get(resource).copied().unwrap_or(Quantity::ZERO));
        let free = (allocatable - used).max(Quantity::ZERO);
        (requested > free).then(|| Obstacle::Insufficient {
            resource: resource.clone(),
            requested,
            free,
            allocatable,
        })
    });
    shortages.collect()
}

fn port_conflict<'a>(pod: &'a Pod, others: &[&'a Pod]) -> Option<Obstacle<'a>> {
    container_ports(pod).filter(|&port| number(at!(port.host_port)) > 0).find_map(|port| {
        let collides = |used: &ContainerPort| {
            let addresses = [port, used].map(|port| text_or(at!(port.host_ip), "0.0.0.0"));
            (used.host_port, &used.protocol) == (port.host_port, &port.protocol)
                && (addresses[0] == addresses[1] || addresses.contains(&"0.0.0.0"))
        };
        Some(Obstacle::HostPort {
            port,
            user: others.iter().find(|other| container_ports(other).any(collides))?.name(),
        })
    })
}

/// Required terms within the Pod's namespace. Others are left to the scheduler's verdict.
fn pod_affinity<'a>(snapshot: &'a Snapshot, pod: &Pod, node: &Node) -> Read<Option<Obstacle<'a>>> {
    let attracting =
        items(at!(pod.spec.affinity.pod_affinity.required_during_scheduling_ignored_during_execution));
    let repelling =
        items(at!(pod.spec.affinity.pod_anti_affinity.required_during_scheduling_ignored_during_execution));
    let terms = attracting.map(|term| (term, true)).chain(repelling.map(|term| (term, false)));
    for (term, attracts) in
        terms.filter(|(term, _)| term.namespaces.is_none() && term.namespace_selector.is_none())
    {
        let (selector, nodes) = (parse_selector(at!(term.label_selector)), snapshot.index::<Node>("")?);
        let domain = lookup(at!(node.metadata.labels), &term.topology_key);
        let mut matching = snapshot
            .entries::<Pod>(pod.namespace())?
            .iter()
            .filter(|other| other.is_active() && selector.matches(&other.metadata.labels));
        let neighbour = matching.find(|other| {
            let host = nodes.named("", &other.spec.node_name);
            domain.is_some() && lookup(at!(host.metadata.labels), &term.topology_key) == domain
        });
        match neighbour {
            Some(other) if !attracts => return Ok(Some(Obstacle::AntiAffinity(&other.metadata.name))),
            None if attracts && !selector.matches(&pod.metadata.labels) => {
                return Ok(Some(Obstacle::PodAffinity(selector)));
            }
            _ => {}
        }
    }
    Ok(None)
}

impl Obstacle<'_> {
    /// The resource of which the Node has too little.
    pub(super) fn shortage(&self) -> Option<String> {
        match self {
            Self::Insufficient { resource, .. } => Some(resource.clone()),
            _ => None,
        }
    }

    /// How unlikely it is that the Pod was meant for such a Node.
    fn cost(&self) -> u32 {
        match self {
            Self::Unhealthy(_) | Self::Cordoned => 1,
            Self::Insufficient { allocatable, .. } if allocatable.is_zero() => 20,
            Self::Insufficient { requested, allocatable, .. } if requested > allocatable => 3,
            Self::Insufficient { .. } | Self::HostPort { .. } | Self::AntiAffinity(_) => 2,
            Self::Taints(_) => 7,
            Self::Label { .. } | Self::NodeAffinity(_) | Self::PodAffinity(_) => 20,
            Self::Volume(_) => 50,
        }
    }
}

impl fmt::Display for Obstacle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unhealthy(taint) => write!(f, "unhealthy ({})", taint.key),
            Self::Cordoned => write!(f, "cordoned (SchedulingDisabled)"),
            Self::Taints(taints) => {
                let taints = taints.iter().map(|&taint| {
                    format!("{}={}:{}", taint.key, text(at!(taint.value)), taint.effect).replace("=:", ":")
                });
                write!(f, "untolerated taint {}", abridged(taints))
            }
            Self::Label { key, wanted, actual } => write!(
                f,
                "nodeSelector needs {key}={wanted}, the Node has {}",
                text_or(*actual, "no such label")
            ),
            Self::NodeAffinity(selector) => {
                let terms = selector.node_selector_terms.iter().map(|term| {
                    let tests = items(at!(term.match_expressions)).chain(items(at!(term.match_fields)));
                    abridged(tests.map(|test| {
                        format!("{} {} [{}]", test.key, test.operator, joined(at!(test.values), ", "))
                    }))
                });
                write!(f, "node affinity needs {}", terms.collect::<Vec<_>>().join(" or "))
            }
            Self::Volume(name) => write!(f, "volume node affinity conflict with PersistentVolume {name}"),
            Self::Insufficient { resource, requested, free, allocatable } => {
                write!(f, "Insufficient {resource}: requests {requested}, {free} of {allocatable} free")
            }
            Self::HostPort { port, user } => {
                write!(f, "hostPort {} is used by Pod {user}", number(port.host_port.as_ref()))
            }
            Self::PodAffinity(selector) => write!(f, "pod affinity needs a Pod with {selector}"),
            Self::AntiAffinity(other) => write!(f, "pod anti-affinity with Pod {other}"),
        }
    }
}
