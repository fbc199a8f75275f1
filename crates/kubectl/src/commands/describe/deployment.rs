//! Describes Deployment objects.

use api::types::apps::v1::{Deployment, ReplicaSet};

use super::text::{Text, time};
use super::{Subject, template};
use crate::related::Query;
use crate::typed::{at, int_or_string, is_owned_by, items, lookup, number, selector_text, text};

/// The annotation with a deployment's, or its replica set's, revision.
pub(in super::super) const REVISION: &str = "deployment.kubernetes.io/revision";

pub(super) fn related(deployment: &Deployment) -> Vec<Query> {
    vec![
        Query::of::<ReplicaSet>(text(at!(deployment.metadata.namespace)))
            .labels(selector_text(at!(deployment.spec.selector))),
    ]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Deployment>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.name(metadata);
    out.field("CreationTimestamp", time(at!(metadata.creation_timestamp)));
    out.metadata(&object.metadata);
    out.field("Selector", selector_text(at!(spec.selector)));
    out.field(
        "Replicas",
        format_args!(
            "{} desired | {} updated | {} total | {} available | {} unavailable",
            number(at!(spec.replicas)),
            number(at!(status.updated_replicas)),
            number(at!(status.replicas)),
            number(at!(status.available_replicas)),
            number(at!(status.unavailable_replicas))
        ),
    );
    out.field("StrategyType", text(at!(spec.strategy.type_)));
    out.field("MinReadySeconds", number(at!(spec.min_ready_seconds)));
    if let Some(rolling) = at!(spec.strategy.rolling_update) {
        out.field(
            "RollingUpdateStrategy",
            format_args!(
                "{} max unavailable, {} max surge",
                int_or_string(at!(rolling.max_unavailable)),
                int_or_string(at!(rolling.max_surge))
            ),
        );
    }
    template::write(out, at!(spec.template));
    out.conditions(
        items(at!(status.conditions)).map(|row| [&*row.type_, &row.status, text(at!(row.reason))]),
    );
    let (old, new) = replica_sets(subject);
    if old.is_some() || new.is_some() {
        out.field("OldReplicaSets", old.as_deref().unwrap_or("<none>"));
        out.field("NewReplicaSet", new.as_deref().unwrap_or("<none>"));
    }
}

/// The old replica sets, and the one whose template is the deployment's.
fn replica_sets(subject: &Subject<'_, Deployment>) -> (Option<String>, Option<String>) {
    let metadata = &subject.object.metadata;

    let revision = lookup(at!(metadata.annotations), REVISION);
    let own = subject.related.replica_sets.iter().filter(|set| is_owned_by(&set.metadata, metadata));
    let (new, old): (Vec<_>, Vec<_>) = own
        .partition(|set| revision.is_some() && lookup(at!(set.metadata.annotations), REVISION).eq(&revision));
    let shown = |sets: &[&ReplicaSet]| {
        let lines: Vec<String> = sets
            .iter()
            .map(|set| {
                let name = text(at!(set.metadata.name));
                let (now, wanted) = (number(at!(set.status.replicas)), number(at!(set.spec.replicas)));
                format!("{name} ({now}/{wanted} replicas created)")
            })
            .collect();
        (!lines.is_empty()).then(|| lines.join(", "))
    };
    (shown(&old), shown(&new))
}
