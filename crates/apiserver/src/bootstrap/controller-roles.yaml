# The role of each controller, by the name of its ServiceAccount in kube-system, in the format of
# roles.yaml. The role is called `system:controller:` and that name. Informers need no rule here.
# The `finalizers` subresources are for the admission plugin OwnerReferencesPermissionEnforcement.
attachdetach-controller:
  rules:
    - {verbs: [create, delete], groups: [storage.k8s.io], resources: [volumeattachments]}
    - {verbs: [get], groups: [""], resources: [nodes]}
    - {verbs: [patch], groups: [""], resources: [nodes/status]}
bootstrap-signer:
  namespace: kube-public
  rules:
    - {verbs: [patch], groups: [""], resources: [configmaps], names: [cluster-info]}
certificate-controller:
  rules:
    - {verbs: [delete], groups: [certificates.k8s.io], resources: [certificatesigningrequests]}
    - {verbs: [update], groups: [certificates.k8s.io], resources: [certificatesigningrequests/approval, certificatesigningrequests/status]}
    - {verbs: [approve, sign], groups: [certificates.k8s.io], resources: [signers], names: [kubernetes.io/kube-apiserver-client, kubernetes.io/kube-apiserver-client-kubelet, kubernetes.io/kubelet-serving]}
    - {verbs: [sign], groups: [certificates.k8s.io], resources: [signers], names: [kubernetes.io/legacy-unknown]}
    - {verbs: [create], groups: [authorization.k8s.io], resources: [subjectaccessreviews]}
clusterrole-aggregation-controller:
  rules:
    - {verbs: [escalate, patch], groups: [rbac.authorization.k8s.io], resources: [clusterroles]}
cronjob-controller:
  rules:
    - {verbs: [patch], groups: [batch], resources: [cronjobs/status]}
    - {verbs: [update], groups: [batch], resources: [cronjobs/finalizers]}
    - {verbs: [create, delete], groups: [batch], resources: [jobs]}
daemon-set-controller:
  rules:
    - {verbs: [patch], groups: [apps], resources: [daemonsets/status]}
    - {verbs: [update], groups: [apps], resources: [daemonsets/finalizers]}
    - {verbs: [get], groups: [apps], resources: [daemonsets]}
    - {verbs: [create, delete, patch], groups: [apps], resources: [controllerrevisions]}
    - {verbs: [create, delete, patch], groups: [""], resources: [pods]}
deployment-controller:
  rules:
    - {verbs: [patch], groups: [apps], resources: [deployments, deployments/status]}
    - {verbs: [update], groups: [apps], resources: [deployments, deployments/finalizers]}
    - {verbs: [get], groups: [apps], resources: [deployments]}
    - {verbs: [create, delete, patch], groups: [apps], resources: [replicasets]}
device-taint-eviction-controller:
  rules:
    - {verbs: [delete], groups: [""], resources: [pods]}
    - {verbs: [patch], groups: [""], resources: [pods/status]}
disruption-controller:
  rules:
    - {verbs: [patch], groups: [policy], resources: [poddisruptionbudgets/status]}
    - {verbs: [patch], groups: [""], resources: [pods/status]}
endpoint-controller:
  rules:
    - {verbs: [create, delete, update], groups: [""], resources: [endpoints]}
endpointslice-controller:
  rules:
    - {verbs: [create, delete, update], groups: [discovery.k8s.io], resources: [endpointslices]}
    - {verbs: [update], groups: [""], resources: [services/finalizers]}
endpointslicemirroring-controller:
  rules:
    - {verbs: [create, delete, update], groups: [discovery.k8s.io], resources: [endpointslices]}
    - {verbs: [update], groups: [""], resources: [endpoints/finalizers]}
ephemeral-volume-controller:
  rules:
    - {verbs: [create], groups: [""], resources: [persistentvolumeclaims]}
    - {verbs: [update], groups: [""], resources: [pods/finalizers]}
expand-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [persistentvolumeclaims]}
generic-garbage-collector:
  rules:
    - {verbs: [delete, get, list, patch], groups: ["*"], resources: ["*"]}
horizontal-pod-autoscaler:
  rules:
    - {verbs: [patch], groups: [autoscaling], resources: [horizontalpodautoscalers/status]}
    - {verbs: [update], groups: ["*"], resources: ["*/scale"]}
job-controller:
  rules:
    - {verbs: [patch], groups: [batch], resources: [jobs/status]}
    - {verbs: [update], groups: [batch], resources: [jobs/finalizers]}
    - {verbs: [get], groups: [batch], resources: [jobs]}
    - {verbs: [create, delete, patch], groups: [""], resources: [pods]}
legacy-service-account-token-cleaner:
  rules:
    - {verbs: [delete, patch], groups: [""], resources: [secrets]}
local-path-provisioner:
  rules:
    - {verbs: [create, delete], groups: [""], resources: [persistentvolumes, pods]}
    - {verbs: [create, delete, get, patch], groups: [""], resources: [configmaps]}
    - {verbs: [get], groups: [""], resources: [nodes]}
    - {verbs: [get, patch], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
    - {verbs: [patch], groups: [""], resources: [persistentvolumeclaims/status]}
    - {verbs: [update], groups: [""], resources: [persistentvolumes/finalizers]}
namespace-controller:
  rules:
    - {verbs: [get], groups: [""], resources: [namespaces]}
    - {verbs: [patch], groups: [""], resources: [namespaces/status]}
    - {verbs: [update], groups: [""], resources: [namespaces/finalize]}
    - {verbs: [delete, deletecollection, list], groups: ["*"], resources: ["*"]}
node-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [nodes, nodes/status, pods/status]}
    - {verbs: [delete], groups: [""], resources: [pods]}
persistent-volume-binder:
  rules:
    - {verbs: [get], groups: [""], resources: [configmaps]}
    - {verbs: [get, patch], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
    - {verbs: [patch], groups: [""], resources: [persistentvolumeclaims/status, persistentvolumes/status]}
    - {verbs: [update], groups: [""], resources: [persistentvolumes/finalizers]}
    - {verbs: [create, delete], groups: [""], resources: [pods]}
pod-garbage-collector:
  rules:
    - {verbs: [get], groups: [""], resources: [nodes]}
    - {verbs: [delete], groups: [""], resources: [pods]}
    - {verbs: [patch], groups: [""], resources: [pods/status]}
podgroup-protection-controller:
  rules:
    - {verbs: [patch], groups: [scheduling.k8s.io], resources: [podgroups]}
    - {verbs: [list], groups: [""], resources: [pods]}
pv-protection-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [persistentvolumes]}
pvc-protection-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [persistentvolumeclaims]}
    - {verbs: [list], groups: [""], resources: [pods]}
replicaset-controller:
  rules:
    - {verbs: [patch], groups: [apps], resources: [replicasets/status]}
    - {verbs: [update], groups: [apps], resources: [replicasets/finalizers]}
    - {verbs: [get], groups: [apps], resources: [replicasets]}
    - {verbs: [create, delete, patch], groups: [""], resources: [pods]}
replication-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [replicationcontrollers/status]}
    - {verbs: [update], groups: [""], resources: [replicationcontrollers/finalizers]}
    - {verbs: [get], groups: [""], resources: [replicationcontrollers]}
    - {verbs: [create, delete, patch], groups: [""], resources: [pods]}
resource-claim-controller:
  rules:
    - {verbs: [create, delete, get, patch], groups: [resource.k8s.io], resources: [resourceclaims]}
    - {verbs: [patch], groups: [resource.k8s.io], resources: [resourceclaims/binding, resourceclaims/status]}
    - {verbs: [get], groups: [""], resources: [pods]}
    - {verbs: [patch], groups: [""], resources: [pods/status]}
resourcequota-controller:
  rules:
    - {verbs: [update], groups: [""], resources: [resourcequotas/status]}
root-ca-cert-publisher:
  rules:
    - {verbs: [create], groups: [""], resources: [configmaps]}
    - {verbs: [update], groups: [""], resources: [configmaps], names: [kube-root-ca.crt]}
service-account-controller:
  rules:
    - {verbs: [create], groups: [""], resources: [serviceaccounts]}
service-cidrs-controller:
  rules:
    - {verbs: [patch], groups: [networking.k8s.io], resources: [servicecidrs, servicecidrs/status]}
service-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [services/status]}
statefulset-controller:
  rules:
    - {verbs: [patch], groups: [apps], resources: [statefulsets/status]}
    - {verbs: [update], groups: [apps], resources: [statefulsets/finalizers]}
    - {verbs: [get], groups: [apps], resources: [statefulsets]}
    - {verbs: [create, delete, patch], groups: [apps], resources: [controllerrevisions]}
    - {verbs: [create, delete, patch], groups: [""], resources: [persistentvolumeclaims, pods]}
    - {verbs: [update], groups: [""], resources: [pods/finalizers]}
storage-version-migrator-controller:
  rules:
    - {verbs: [list, patch], groups: ["*"], resources: ["*"]}
token-cleaner:
  namespace: kube-system
  rules:
    - {verbs: [delete], groups: [""], resources: [secrets]}
tokens-controller:
  rules:
    - {verbs: [delete, get, patch], groups: [""], resources: [secrets]}
    - {verbs: [get, patch], groups: [""], resources: [serviceaccounts]}
    - {verbs: [create], groups: [""], resources: [serviceaccounts/token]}
ttl-after-finished-controller:
  rules:
    - {verbs: [delete], groups: [batch], resources: [jobs]}
ttl-controller:
  rules:
    - {verbs: [patch], groups: [""], resources: [nodes]}
validatingadmissionpolicy-status-controller:
  rules:
    - {verbs: [patch], groups: [admissionregistration.k8s.io], resources: [validatingadmissionpolicies/status]}
    - {verbs: [get], groups: [apiextensions.k8s.io], resources: [customresourcedefinitions]}
volumeattributesclass-protection-controller:
  rules:
    - {verbs: [patch], groups: [storage.k8s.io], resources: [volumeattributesclasses]}
    - {verbs: [list], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
