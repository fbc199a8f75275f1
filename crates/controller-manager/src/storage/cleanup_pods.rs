//! Pods that delete or recycle a volume's contents.

use std::sync::Arc;
use std::time::Duration;

use api::Object;
use api::metav1::ObjectMeta;
use api::types::core::v1::{
    Container, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Toleration, Volume, VolumeMount,
};
use client::verbs::target;
use reconcile::action::Predicate;
use reconcile::{Action, Precondition};

use crate::objects::owners;

/// Their namespace: who can make pods there could as well clean volumes.
pub(crate) const NAMESPACE: &str = "kube-system";
/// Time between a failure and the next try.
pub(crate) const PAUSE: Duration = Duration::from_secs(15);

/// A pod that runs a container once, wherever it is sent. It has a source at `/` and its name.
pub(crate) fn cleaner(volume: &PersistentVolume, name: String, container: Container, source: Volume) -> Pod {
    let mount = VolumeMount {
        name: source.name.clone(),
        mount_path: format!("/{}", source.name),
        ..VolumeMount::default()
    };
    Pod {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: Some(NAMESPACE.to_owned()),
            // The garbage collector takes it when the volume is gone.
            owner_references: Some(vec![owners::controller_reference(volume)]),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            automount_service_account_token: Some(false),
            containers: vec![Container { volume_mounts: Some(vec![mount]), ..container }],
            restart_policy: Some("Never".to_owned()),
            tolerations: Some(vec![Toleration {
                operator: Some("Exists".to_owned()),
                ..Toleration::default()
            }]),
            volumes: Some(vec![source]),
            ..PodSpec::default()
        }),
        status: None,
    }
}

/// Rereads an object. A volume whose contents are to be destroyed may have been bound again, or have
/// got the policy `Retain`.
pub(crate) fn require_unchanged<K: client::informer::Cached>(object: &K) -> Action {
    let search = Arc::new(Changed { since: object.metadata().resource_version.clone().unwrap_or_default() });
    Action::Require(Precondition::NoneOf {
        target: target::<K>(owners::namespace(object), owners::name(object)),
        search,
    })
}

/// Confirms with the API server that the claim in a volume's `claimRef` no longer exists.
pub(crate) fn require_claim_gone(volume: &PersistentVolume) -> Action {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
    let (namespace, name) = (claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default());
    let target = target::<PersistentVolumeClaim>(&namespace, &name);
    Action::Require(Precondition::Absent { target, uid: claim.uid.unwrap_or_default() })
}

#[derive(Debug)]
struct Changed {
    since: String,
}

impl Predicate for Changed {
    fn finds(&self, object: &Object) -> bool {
        object.resource_version() != self.since
    }
}
