# The workloads of addons.py, applied through the add-on directory.
apiVersion: v1
kind: Pod
metadata: {name: prometheus, namespace: monitoring}
spec:
  serviceAccountName: prometheus
  containers:
    - name: prometheus
      image: test.local/tools:1
      command: [prometheus, --config.file=/config/prometheus.yml]
      volumeMounts: [{name: config, mountPath: /config}]
  volumes: [{name: config, configMap: {name: config}}]
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers:
    - name: web
      image: test.local/tools:1
      command: [sh, -c, "echo hello > /www/index.html; httpd -h /www; while :; do nslookup web.default.svc.cluster.local; sleep 5; done"]
      resources: {limits: {cpu: 500m}}
      volumeMounts: [{name: www, mountPath: /www}]
  volumes: [{name: www, persistentVolumeClaim: {claimName: www}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: www}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: test.local/tools:1, command: ["true"]}]}}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: traefik, namespace: kube-system}]
  hostnames: [shop.example.com]
  rules: [{matches: [{path: {type: PathPrefix, value: /}}], backendRefs: [{name: web, port: 80}]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.absent.example.com}
spec:
  {group: absent.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {name: absent, namespace: default}}
