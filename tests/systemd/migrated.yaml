# A volume as k3s provisions it, with a Pod that asks for a long hook, and a hand-made volume without a node.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: k3s
  annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  claimRef: {namespace: default, name: k3s}
  local: {path: /srv/k3s}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [host7]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: k3s}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
  storageClassName: ""
  volumeName: k3s
---
apiVersion: v1
kind: Pod
metadata:
  name: tenant
  annotations: {backup.corten.dev/hook-timeout: 9999h}
spec:
  containers:
    - name: main
      image: busybox:latest
      imagePullPolicy: Never
      command: [sleep, "9999"]
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: k3s}}]
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: anywhere}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  claimRef: {namespace: default, name: anywhere}
  hostPath: {path: /srv/anywhere}
