# Kinds and fields that the repository's other manifests lack.
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: a, labels: {app: dns}, annotations: {team: platform}, finalizers: [example.com/a, example.com/b]}
  spec:
    replicas: 2
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 25%}}
    selector: {matchLabels: {app: dns}}
    template:
      metadata: {labels: {app: dns}, annotations: null}
      spec:
        hostNetwork: false
        imagePullSecrets: []
        securityContext: {runAsNonRoot: true, fsGroup: 2000, sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]}
        hostAliases: [{ip: 192.0.2.1, hostnames: [a.example]}]
        dnsConfig: {options: [{name: ndots, value: "2"}]}
        tolerations: [{key: dedicated, operator: Equal, value: dns, effect: NoSchedule}]
        affinity:
          nodeAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [east, west]}]}]
          podAntiAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 10, podAffinityTerm: {topologyKey: zone, labelSelector: {matchLabels: {app: dns}}}}
        initContainers: [{name: proxy, image: "proxy:1", restartPolicy: Always}]
        containers:
        - name: dns
          image: dns:1
          ports: [{name: tcp, containerPort: 53}, {name: udp, containerPort: 53, protocol: UDP}]
          env: [{name: A, value: a}, {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
          resources: {requests: {cpu: 0.1, memory: 1024Mi}}
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          readinessProbe: {grpc: {port: 8081}, periodSeconds: 5}
          securityContext: {capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
          volumeMounts: [{name: config, mountPath: /etc/dns}, {name: cache, mountPath: /cache}]
        - {name: metrics, image: "metrics:1", args: [--port, "9090"]}
        volumes:
        - {name: cache, emptyDir: {medium: Memory, sizeLimit: 64Mi}}
        - name: config
          projected: {sources: [{configMap: {name: dns}}, {serviceAccountToken: {path: token}}]}
        - name: scratch
          ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: a}
  spec:
    completionMode: Indexed
    completions: 3
    suspend: true
    podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [1, 2]}}]}
    template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: a}
  spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: "a:1"}]}}}
- apiVersion: v1
  kind: PodTemplate
  metadata: {name: a}
  template: {spec: {containers: [{name: a, image: a}]}}
- apiVersion: v1
  kind: Service
  metadata: {name: a}
  spec:
    type: LoadBalancer
    externalTrafficPolicy: Local
    sessionAffinity: ClientIP
    loadBalancerSourceRanges: [192.0.2.0/24]
    selector: {app: dns}
    ports: [{name: http, port: 80, targetPort: http}, {name: dns, port: 53, protocol: UDP}]
- {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: ExternalName, externalName: db.example.com}}
- apiVersion: v1
  kind: Endpoints
  metadata: {name: a}
  subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{name: http, port: 80}]}]
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: a}, secrets: [{name: a}, {name: b}], imagePullSecrets: [{name: c}]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, immutable: true, data: {a: b}}
- {apiVersion: v1, kind: Secret, metadata: {name: a}, type: kubernetes.io/basic-auth, data: {username: YQ==}}
- apiVersion: v1
  kind: Node
  metadata: {name: a, labels: {zone: east}}
  spec: {podCIDR: 192.0.2.0/24, taints: [{key: dedicated, value: dns, effect: NoSchedule}]}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: a}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    claimRef: {namespace: default, name: data}
    csi: {driver: csi.example.com, volumeHandle: a, volumeAttributes: {a: b}}
- {apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: a}, revision: 1, data: {spec: {a: b}}}
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: {name: a}
  spec: {holderIdentity: a, leaseDurationSeconds: 15, renewTime: "2024-05-06T07:08:09.000000Z"}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: a}, value: 1000, description: high}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: a}, handler: runsc, overhead: {podFixed: {cpu: 100m}}}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: a}
  provisioner: csi.example.com
  parameters: {type: ssd}
  allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [east]}]}]
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: a}, spec: {attachRequired: false, tokenRequests: [{audience: a}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: a}, spec: {drivers: [{name: csi.example.com, nodeID: a}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: a}, storageClassName: fast, capacity: 1Ti}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: a}, driverName: csi.example.com, parameters: {iops: "100"}}
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  metadata: {name: a}
  spec: {attacher: csi.example.com, nodeName: a, source: {persistentVolumeName: a}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: a}
  aggregationRule: {clusterRoleSelectors: [{matchLabels: {aggregate: "true"}}]}
- apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  metadata: {name: a}
  spec:
    signerName: example.com/signer
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBSzczOWM2OGRJNjNoUEZ0RTFhcgpWb29pOU5xOXJpcDFaNE9MeC9ESFhqdmJvQUF3QlFZREsyVndBMEVBWTB1SWZmRE5zc1ZHdTNEdVEzZ0FQYlZWCk82NG9kOXJyTnR0TCtXNUJNWmZCVFgrblRoeTJ2dWpQZlZPanJHcFU2YTEvbUVsVjVWVkdyeXg4YzJHREJ3PT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: a}
  spec: {selectors: [{cel: {expression: "device.driver == 'gpu.example.com'"}}]}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: a}
  spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaimTemplate
  metadata: {name: a}
  spec: {spec: {devices: {requests: [{name: gpu, firstAvailable: [{name: large, deviceClassName: gpu}]}]}}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: a}
  spec:
    driver: gpu.example.com
    nodeName: a
    pool: {name: a, generation: 1, resourceSliceCount: 1}
    devices: [{name: gpu-0, attributes: {model: {string: large}}, capacity: {memory: {value: 8Gi}}}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: {name: a}
  spec:
    matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]}
    variables: [{name: replicas, expression: object.spec.replicas}]
    validations: [{expression: variables.replicas < 5, message: too many}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata: {name: a}
  spec: {policyName: a, validationActions: [Deny]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: {name: a}
  webhooks: &webhooks
  - name: a.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: default, name: webhook, path: /review}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: a}, webhooks: *webhooks}
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  metadata: {name: a}
  spec:
    priorityLevelConfiguration: {name: workload-low}
    rules: [{subjects: [{kind: Group, group: {name: a}}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/a]}]}]
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  metadata: {name: a}
  spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {queues: 16}}}}
- {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: a}, spec: {cidrs: [198.51.100.0/24]}}
