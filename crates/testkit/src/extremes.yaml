# What makes the surroundings of an extreme value valid (see extremes.rs).
#   Kind:          merged into the minimal object
#   Struct:        the value of a struct that the path to the field has to create
#   Struct.field:  merged into the struct when the path continues with that field
Pod: {metadata: {labels: {app: x}}}
Service: {spec: {selector: {app: x}}}
Node: {status: {capacity: {cpu: "4", memory: 4Gi, pods: "100"}, conditions: [{type: Ready, status: "True"}]}}
PodDisruptionBudget: {spec: {selector: {matchLabels: {app: x}}}}
ResourceClaimTemplate: {spec: {spec: {}}}

ManagedFieldsEntry: {manager: m, operation: Update, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:metadata": {}}}
Condition: {type: Ready, status: "True", reason: Test, lastTransitionTime: "2026-01-01T00:00:00Z"}

Container: {name: init, image: i}
PodSpec.initContainers: {initContainers: [{name: init, image: i, restartPolicy: Always}]}
Container.restartPolicyRules: {restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In}}]}
ContainerPort: {containerPort: 80}
EnvVar: {name: E}
ResourceFieldSelector: {containerName: c, resource: limits.cpu}
Probe: {exec: {command: ["true"]}}
Probe.grpc: {exec: null}
Probe.httpGet: {exec: null}
Probe.tcpSocket: {exec: null}
HostAlias: {hostnames: [h]}
Toleration: {key: extreme, operator: Exists, effect: NoExecute}
TopologySpreadConstraint: {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}
WeightedPodAffinityTerm: {podAffinityTerm: {topologyKey: kubernetes.io/hostname}}
Volume: {name: v}
ConfigMapVolumeSource: {name: c}
ConfigMapProjection: {name: c}
SecretVolumeSource: {secretName: s}
SecretProjection: {name: s}
KeyToPath: {key: k, path: p}
DownwardAPIVolumeFile: {path: p, resourceFieldRef: {containerName: c, resource: limits.cpu}}
ServiceAccountTokenProjection: {path: p}
PersistentVolumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
PodStatus: {phase: Running}
PodCondition: {type: Ready, status: "True"}
ContainerStatus: {name: c}

StatefulSetSpec.replicas: &claims
  podManagementPolicy: Parallel
  volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
StatefulSetSpec.volumeClaimTemplates: *claims
DeploymentSpec.strategy: {replicas: 2}
DeploymentCondition: {type: Progressing, status: "True", reason: ReplicaSetUpdated}
RollingUpdateDaemonSet.maxSurge: {maxUnavailable: 0}
JobSpec.completions: &indexed {completionMode: Indexed, completions: 2147483647}
JobSpec.successPolicy: *indexed
Job.status: {spec: *indexed}
JobSpec.backoffLimitPerIndex: {completionMode: Indexed, completions: 2}
JobSpec.maxFailedIndexes: {completionMode: Indexed, completions: 65535, backoffLimitPerIndex: 1}
PodFailurePolicyRule: {action: FailJob, onExitCodes: {operator: In}}
HorizontalPodAutoscalerSpec.minReplicas: {maxReplicas: 2147483647}
HPAScalingPolicy: {type: Percent, value: 1, periodSeconds: 1}
MetricSpec.resource: {type: Resource, resource: {name: cpu}}
MetricSpec.containerResource: {type: ContainerResource, containerResource: {name: cpu, container: c}}
MetricSpec.pods: {type: Pods, pods: {metric: {name: m}}}
MetricSpec.external: {type: External, external: {metric: {name: m}}}
MetricSpec.object: {type: Object, object: {metric: {name: m}, describedObject: {apiVersion: v1, kind: Pod, name: p}}}
MetricTarget: {type: AverageValue}

ServiceSpec.loadBalancerSourceRanges: {type: LoadBalancer}
ServiceSpec.sessionAffinityConfig: {sessionAffinity: ClientIP}
Service.status: {spec: {type: LoadBalancer}}
EndpointSubset: {addresses: [{ip: 192.0.2.9}], ports: [{port: 80}]}
IPBlock: {cidr: 0.0.0.0/0}
NetworkPolicyPort: {port: 1}
Taint: {key: extreme, effect: NoExecute}
ContainerImage: {names: ["i:latest"]}
LimitRangeItem: {type: Container}
CSINodeDriver: {name: example.com, nodeID: node}
LimitResponse.queuing: {type: Queue}
Device: {name: d}
DeviceTaint: {key: extreme, effect: NoExecute}
DeviceToleration: {key: extreme, operator: Exists}
DeviceRequest: {name: r}
ExactDeviceRequest: {deviceClassName: c}
DeviceSubRequest: {name: s, deviceClassName: c}
