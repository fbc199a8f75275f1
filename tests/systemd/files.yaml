apiVersion: apps/v1
kind: StatefulSet
metadata: {name: files}
spec:
  serviceName: files
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      nodeSelector: {kubernetes.io/hostname: host2}
      tolerations: [{key: node.kubernetes.io/unschedulable, operator: Exists}]
      terminationGracePeriodSeconds: 0
      containers:
        - name: files
          image: busybox:latest
          imagePullPolicy: Never
          command: [sleep, "86400"]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
