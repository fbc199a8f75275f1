//! Pods that delete or recycle a volume's contents.

use std::time::Duration;

use api::metav1::ObjectMeta;
use api::types::core::v1::{Container, PersistentVolume, Pod, PodSpec, Toleration, Volume, VolumeMount};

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
