# PostgreSQL and its C library come from the host. PREFIX is the directory that it was installed for.
# The test puts the manual's hooks in the place of HOOKS.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata:
      labels: {app: postgres}
      annotations:
        HOOKS
    spec:
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      containers:
        - name: postgres
          image: busybox:latest
          imagePullPolicy: Never
          env:
            - {name: PATH, value: "/bin:/opt/postgresql/bin"}
            - {name: PGDATA, value: /data/pgdata}
          command:
            - sh
            - -ec
            - |
              [ -d "$PGDATA" ] || initdb --username=postgres --no-sync
              exec postgres
          readinessProbe: {exec: {command: [pg_isready, --username=postgres]}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: programs, mountPath: /opt/postgresql, readOnly: true}
            - {name: programs, mountPath: "PREFIX", readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
        - {name: programs, hostPath: {path: /opt/postgresql}}
        - {name: lib, hostPath: {path: /usr/lib}}
        - {name: lib64, hostPath: {path: /usr/lib64, type: DirectoryOrCreate}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
