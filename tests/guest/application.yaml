apiVersion: v1
kind: Secret
metadata: {name: postgres}
stringData: {PGPASSWORD: never-in-plain-text}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec:
  selector: {app: postgres}
  ports: [{port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      imagePullSecrets: [{name: registry}]
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: postgres
          image: registry.lan:5000/postgres:1
          envFrom: [{secretRef: {name: postgres}}]
          command:
            - bash
            - -ec
            - |
              if [ ! -d /data/db ]; then
                rm -rf /data/new
                initdb --pgdata=/data/new --pwfile=<(echo "$PGPASSWORD")
                echo 'host all all all scram-sha-256' >> /data/new/pg_hba.conf
                sync /data/new/pg_hba.conf
                mv /data/new /data/db && sync /data
              fi
              exec postgres -D /data/db -k /tmp -h '*' -c jit=off
          readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  selector: {app: redis}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      imagePullSecrets: [{name: registry}]
      containers:
        - name: redis
          image: registry.lan:5000/redis:1
          args: [--protected-mode, "no", --save, "", --hz, "1"]
          resources: {limits: {cpu: 500m, memory: 128Mi}, requests: {cpu: 50m}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: page}
data: {index.html: served by nginx}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      imagePullSecrets: [{name: registry}]
      containers:
        - name: nginx
          image: registry.lan:5000/nginx:1
          envFrom: [{secretRef: {name: postgres}}]
          readinessProbe: {httpGet: {port: 80}, periodSeconds: 5, timeoutSeconds: 5}
          volumeMounts: [{name: page, mountPath: /var/www/html}]
      volumes: [{name: page, configMap: {name: page}}]
