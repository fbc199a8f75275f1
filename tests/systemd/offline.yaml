# A server, a client that a NetworkPolicy allows and one that it denies, and a Pod that must run only once.
# NODE stands for the worker. The clients write to /run/offline, which a reboot empties.
apiVersion: v1
kind: Namespace
metadata: {name: offline}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: app, namespace: offline}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: page, namespace: offline}
data: {GREETING: hello}
---
apiVersion: v1
kind: Secret
metadata: {name: page, namespace: offline}
stringData: {word: hunter2}
---
apiVersion: v1
kind: Service
metadata: {name: page, namespace: offline}
spec:
  clusterIP: 10.96.0.77
  selector: {app: page}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: page, namespace: offline}
spec:
  podSelector: {matchLabels: {app: page}}
  ingress: [{from: [{podSelector: {matchLabels: {app: allowed}}}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: page, namespace: offline, labels: {app: page}}
spec:
  nodeName: NODE
  serviceAccountName: app
  terminationGracePeriodSeconds: 1
  containers:
    - name: page
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      envFrom: [{configMapRef: {name: page}}]
      command: [sh, -c, 'echo $GREETING `cat /secret/word` > /www/index.html; exec httpd -f -p 8080 -h /www']
      volumeMounts: [{name: secret, mountPath: /secret}]
  volumes: [{name: secret, secret: {secretName: page}}]
---
apiVersion: v1
kind: Pod
metadata: {name: allowed, namespace: offline, labels: {app: allowed}}
spec:
  nodeName: NODE
  serviceAccountName: app
  terminationGracePeriodSeconds: 1
  containers:
    - name: client
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      command: [sh, -c, 'while sleep 0.2; do timeout 1 wget -qO- http://10.96.0.77/ >> /out/allowed; done']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /run/offline, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: denied, namespace: offline}
spec:
  nodeName: NODE
  serviceAccountName: app
  terminationGracePeriodSeconds: 1
  containers:
    - name: client
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      command: [sh, -c, 'while sleep 0.2; do timeout 1 wget -qO- http://10.96.0.77/ || echo blocked; done >> /out/denied']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /run/offline, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: once, namespace: offline}
spec:
  nodeName: NODE
  serviceAccountName: app
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: once
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      command: [sh, -c, 'echo ran >> /out/once; exec sleep 3600']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /run/offline, type: DirectoryOrCreate}}]
