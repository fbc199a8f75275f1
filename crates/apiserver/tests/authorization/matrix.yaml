# The roles and relations of the authorization matrix. Each document is merged into the minimal
# object of its kind. The matrix adds objects called `mine` and `other` wherever they are missing.
{kind: Namespace, metadata: {name: mine}}
---
{kind: Namespace, metadata: {name: kube-node-lease}}
---
{kind: ServiceAccount, metadata: {name: default, namespace: mine}}
---
{kind: ServiceAccount, metadata: {name: default, namespace: kube-node-lease}}
---
{kind: ServiceAccount, metadata: {name: mine, namespace: mine}}
---
{kind: ClusterRole, metadata: {name: named}, rules: [{verbs: ["*"], apiGroups: ["*"], resources: ["*"], resourceNames: [mine]}]}
---
{kind: ClusterRole, metadata: {name: reader}, rules: [{verbs: [get, list, watch], apiGroups: ["*"], resources: ["*"]}]}
---
{kind: ClusterRole, metadata: {name: patcher}, rules: [{verbs: [patch, update], apiGroups: ["*"], resources: ["*"]}]}
---
{kind: ClusterRole, metadata: {name: subresources}, rules: [{verbs: ["*"], apiGroups: ["", apps], resources: ["*/status", deployments/scale, pods/log]}]}
---
{kind: ClusterRoleBinding, metadata: {name: named}, roleRef: {name: "named"}, subjects: [{kind: User, name: named}]}
---
{kind: ClusterRoleBinding, metadata: {name: reader}, roleRef: {name: "reader"}, subjects: [{kind: User, name: reader}]}
---
{kind: ClusterRoleBinding, metadata: {name: patcher}, roleRef: {name: "patcher"}, subjects: [{kind: User, name: patcher}]}
---
{kind: ClusterRoleBinding, metadata: {name: subresources}, roleRef: {name: "subresources"}, subjects: [{kind: User, name: subresources}]}
---
{kind: RoleBinding, metadata: {name: owner, namespace: mine}, roleRef: {name: "cluster-admin"}, subjects: [{kind: User, name: owner}]}
---
{kind: RoleBinding, metadata: {name: editor, namespace: mine}, roleRef: {name: "system:aggregate-to-edit"}, subjects: [{kind: User, name: editor}]}
---
kind: Pod
metadata: {name: mine, namespace: mine}
spec:
  nodeName: mine
  serviceAccountName: mine
  volumes:
    - {name: secret, secret: {secretName: mine}}
    - {name: bound, persistentVolumeClaim: {claimName: mine}}
    - {name: unbound, persistentVolumeClaim: {claimName: unbound}}
---
{kind: PersistentVolumeClaim, metadata: {name: mine, namespace: mine}, spec: {volumeName: mine}}
---
# It names a volume that is not bound to it.
{kind: PersistentVolumeClaim, metadata: {name: unbound, namespace: mine}, spec: {volumeName: other}}
---
kind: PersistentVolume
metadata: {name: mine}
spec:
  hostPath: null
  claimRef: {namespace: mine, name: mine}
  csi: {driver: example.com, volumeHandle: h, nodePublishSecretRef: {namespace: kube-node-lease, name: other}}
---
kind: PersistentVolume
metadata: {name: other}
spec:
  hostPath: null
  claimRef: {namespace: mine, name: other}
  csi: {driver: example.com, volumeHandle: h, nodePublishSecretRef: {namespace: kube-node-lease, name: mine}}
---
{kind: VolumeAttachment, metadata: {name: mine}, spec: {nodeName: mine}}
