//! `describe`: one pure function per kind, listed in [`DESCRIBERS`]. Other kinds, and objects that
//! do not match their type, are printed field by field.

mod configmap;
mod containers;
mod cronjob;
mod csinode;
mod csr;
mod daemonset;
mod deployment;
mod endpoints;
mod endpointslice;
mod events;
mod generic;
mod horizontalpodautoscaler;
mod ingress;
mod ingressclass;
mod ipaddress;
mod job;
mod limitrange;
mod namespace;
mod networkpolicy;
mod node;
mod persistentvolume;
mod persistentvolumeclaim;
mod pod;
mod poddisruptionbudget;
mod priorityclass;
mod replicaset;
mod resourcequota;
mod role;
mod rolebinding;
mod secret;
mod service;
mod serviceaccount;
mod servicecidr;
mod statefulset;
mod storageclass;
mod template;
#[cfg(test)]
mod tests;
mod text;
mod volumes;

use api::json::Fields as _;
use clap::Args;
use jiff::Timestamp;
use serde_json::Value;

use self::text::Text;
use super::Verb;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::related::{Query, Related};
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;
use crate::typed::decode;
pub(super) use deployment::REVISION;
pub(super) use events::interval;
pub(super) use role::compact_lines as compact_rules;
pub(super) use template::raw as raw_template;

#[derive(Args)]
pub(crate) struct Describe {
    /// TYPE, TYPE NAME_PREFIX, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
    /// Use all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show Events; the default for a single object
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    show_events: Option<bool>,
    /// Number of objects per list request; 0 disables pagination
    #[arg(long, default_value_t = 500, value_name = "COUNT")]
    chunk_size: u64,
}

/// The input of a describer.
struct Subject<'a, K> {
    object: &'a K,
    related: &'a Related,
    now: Timestamp,
}

/// The functions that request a kind's related objects and write its description.
struct Typed<K>(fn(&K) -> Vec<Query>, fn(&mut Text, &Subject<'_, K>));

trait Describer {
    fn handles(&self, api_version: &str, kind: &str) -> bool;
    fn queries(&self, object: &Value) -> Option<Vec<Query>>;
    fn write(&self, out: &mut Text, subject: &Subject<'_, Value>) -> Option<()>;
}

impl<K: api::Resource + serde::de::DeserializeOwned> Describer for Typed<K> {
    fn handles(&self, api_version: &str, kind: &str) -> bool {
        (api_version, kind) == (K::API_VERSION, K::KIND)
    }

    fn queries(&self, object: &Value) -> Option<Vec<Query>> {
        decode(object).as_ref().map(self.0)
    }

    fn write(&self, out: &mut Text, subject: &Subject<'_, Value>) -> Option<()> {
        decode(subject.object).map(|object| {
            (self.1)(out, &Subject { object: &object, related: subject.related, now: subject.now })
        })
    }
}

const fn none<K>(_: &K) -> Vec<Query> {
    Vec::new()
}

const DESCRIBERS: &[&dyn Describer] = &[
    &Typed(none, configmap::write),
    &Typed(none, cronjob::write),
    &Typed(none, csinode::write),
    &Typed(none, csr::write),
    &Typed(daemonset::related, daemonset::write),
    &Typed(deployment::related, deployment::write),
    &Typed(none, endpoints::write),
    &Typed(none, endpointslice::write),
    &Typed(none, horizontalpodautoscaler::write),
    &Typed(ingress::related, ingress::write),
    &Typed(none, ingressclass::write),
    &Typed(none, ipaddress::write),
    &Typed(none, job::write),
    &Typed(none, limitrange::write),
    &Typed(namespace::related, namespace::write),
    &Typed(none, networkpolicy::write),
    &Typed(node::related, node::write),
    &Typed(none, persistentvolume::write),
    &Typed(persistentvolumeclaim::related, persistentvolumeclaim::write),
    &Typed(none, pod::write),
    &Typed(none, poddisruptionbudget::write),
    &Typed(none, priorityclass::write),
    &Typed(replicaset::related, replicaset::write),
    &Typed(none, resourcequota::write),
    &Typed(none, role::write),
    &Typed(none, rolebinding::write),
    &Typed(none, secret::write),
    &Typed(service::related, service::write),
    &Typed(none, serviceaccount::write),
    &Typed(none, servicecidr::write),
    &Typed(statefulset::related, statefulset::write),
    &Typed(none, storageclass::write),
];

const WITHOUT_EVENTS: [&str; 9] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "LimitRange",
    "Namespace",
    "NetworkPolicy",
    "ResourceQuota",
    "Role",
    "RoleBinding",
    "Secret",
];

/// Finds an object's describer. A ReplicationController is reshaped into a ReplicaSet for it.
fn describer(object: &mut Value) -> Option<&'static dyn Describer> {
    let (api_version, kind) = match (object.text("apiVersion"), object.text("kind")) {
        ("v1", "ReplicationController") => {
            let selector = object.pointer_mut("/spec/selector")?;
            *selector = serde_json::json!({"matchLabels": selector.take()});
            ("apps/v1", "ReplicaSet")
        }
        (version, kind @ ("ClusterRole" | "ClusterRoleBinding")) => {
            (version, kind.trim_start_matches("Cluster"))
        }
        other => other,
    };
    DESCRIBERS.iter().find(|describer| describer.handles(api_version, kind)).copied()
}

fn render(describer: Option<&dyn Describer>, subject: &Subject<'_, Value>) -> Text {
    let mut out = Text::default();
    if describer.and_then(|describer| describer.write(&mut out, subject)).is_none() {
        generic::write(&mut out, subject.object);
    }
    out
}

impl Verb for Describe {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if self.words.is_empty() && self.files.is_empty() {
            return Err(Error::message(
                "You must specify the type of resource to describe. Use \"kubectl api-resources\" for a complete \
                 list of supported resources.",
            ));
        }
        let mut errors = Vec::new();
        let mut first = true;
        let mut infos = self.infos(kube).await?;
        if infos.is_empty() {
            if self.all_namespaces {
                eprintln!("No resources found");
            } else {
                eprintln!("No resources found in {} namespace.", kube.namespace()?);
            }
        }
        let mut show_events = self.show_events.unwrap_or(infos.len() == 1);
        while !infos.is_empty() {
            let info = infos.remove(0);
            match describe(kube, &info, show_events).await {
                Ok(text) => {
                    printers::write(&format!(
                        "{}{}",
                        if first { "" } else { "\n\n" },
                        printers::escape(&text)
                    ))?;
                    first = false;
                }
                Err(error) if error.is_not_found() && self.is_one_word() => {
                    match self.of_prefix(kube, &info).await? {
                        none if none.is_empty() => return Err(error),
                        found => (infos, show_events) = (found, self.show_events.unwrap_or(false)),
                    }
                }
                Err(error) => errors.push(error),
            }
        }
        Error::aggregate(errors)
    }
}

impl Describe {
    /// `TYPE NAME`: a name that may be the start of several.
    fn is_one_word(&self) -> bool {
        self.words.len() == 2 && self.files.is_empty()
    }

    async fn infos(&self, kube: &Kube) -> Result<Vec<Info>, Error> {
        let selection = Selection {
            labels: &self.selector,
            all: true,
            all_namespaces: self.all_namespaces,
            ..Selection::new(&self.words, &self.files)
        };
        resource_builder::resolve(kube, &selection).await
    }

    /// The objects whose names start as a word does that names none.
    async fn of_prefix(&self, kube: &Kube, info: &Info) -> Result<Vec<Info>, Error> {
        let objects = kube.list(info.resource.target(&info.namespace, ""), &self.selector, "").await?;
        let of = |object| Info::new(info.resource.clone(), object);
        Ok(objects.into_iter().filter(|one| one.name().starts_with(&info.name)).map(of).collect())
    }
}

pub(super) async fn describe(kube: &Kube, info: &Info, show_events: bool) -> Result<String, Error> {
    let resource = match info.resource.group.as_str() {
        // Only the preferred version has all metrics.
        "autoscaling" => kube.discovery().await?.find(&info.resource.qualified())?,
        _ => info.resource.clone(),
    };
    let mut object = kube.get(resource.target(&info.namespace, &info.name)).await?.into_value();
    let describer = describer(&mut object);
    let mut queries = describer.and_then(|describer| describer.queries(&object)).unwrap_or_default();
    let show_events =
        show_events && (describer.is_none() || !WITHOUT_EVENTS.contains(&resource.kind.as_str()));
    if show_events {
        queries.extend(events::of(&resource.kind, &decode(object.field("metadata")).unwrap_or_default()));
    }
    let (mut related, now) = (Related::fetch(kube, &queries).await, crate::clock::now());
    let mut out = render(describer, &Subject { object: &object, related: &related, now });
    if show_events {
        events::write(&mut out, &mut related.events, now);
    }
    Ok(out.laid_out())
}
