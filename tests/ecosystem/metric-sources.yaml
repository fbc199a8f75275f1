# Workloads that cause block I/O, DNS cache hits and an eviction. addons.py fills in DISK.
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 16Mi}
  storageClassName: disk
  local: {path: DISK, fsType: ext4}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], storageClassName: disk, resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: io}
spec:
  containers:
    - name: io
      image: test.local/tools:1
      command:
        - sh
        - -c
        - |
          dd if=/dev/zero of=/disk/file bs=1M count=2 oflag=direct
          dd if=/disk/file of=/dev/null bs=1M iflag=direct
          while :; do nslookup -type=a upstream.example.; sleep 2; done
      volumeMounts: [{name: disk, mountPath: /disk}]
  volumes: [{name: disk, persistentVolumeClaim: {claimName: disk}}]
---
apiVersion: v1
kind: Pod
metadata: {name: evicted}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: fill
      image: test.local/tools:1
      command: [sh, -c, "dd if=/dev/zero of=/scratch/file bs=1M count=2; sleep 3600"]
      volumeMounts: [{name: scratch, mountPath: /scratch}]
  volumes: [{name: scratch, emptyDir: {sizeLimit: 1Mi}}]
