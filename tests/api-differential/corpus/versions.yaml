# One object of each kind in two API versions, for the histories across versions.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: routes.equal.example}
spec:
  group: equal.example
  scope: Namespaced
  names: {kind: Route, plural: routes}
  versions:
  - name: v1
    served: true
    storage: false
    subresources: {status: {}}
    schema: &route
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              class: {type: string, default: basic}
              note: {type: string, nullable: true}
              tags: {type: array, x-kubernetes-list-type: set, items: {type: string}}
              args: {type: array, items: {type: string}, default: [run]}
              options: {type: object, additionalProperties: {type: string}}
              selector: {type: object, x-kubernetes-map-type: atomic, additionalProperties: {type: string}}
              extra: {type: object, x-kubernetes-preserve-unknown-fields: true}
              listeners:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name, protocol]
                items:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string}
                    protocol: {type: string, default: TCP}
                    host: {type: string}
                    allowed: {type: object, default: {from: Same}, properties: {from: {type: string, enum: [Same, All]}}}
          status: {type: object, properties: {phase: {type: string}, ready: {type: integer}}}
  - {name: v2, served: true, storage: true, subresources: {status: {}}, schema: *route}
---
apiVersion: equal.example/v1
kind: Route
metadata: {name: a, labels: {app: shop}}
spec:
  class: fast
  tags: [a, b]
  options: {retries: "3", mode: strict}
  selector: {app: shop}
  listeners: [{name: http, host: a.example, allowed: {from: All}}, {name: dns, protocol: UDP}]
---
apiVersion: equal.example/v2
kind: Route
metadata: {name: a, labels: {app: shop}}
spec:
  note: moved
  tags: [b, c]
  args: [serve, -v]
  options: {retries: "3"}
  extra: {a: {b: 1}, c: [1]}
  listeners: [{name: http, host: a.example}]
---
# The mock webhook renames size and hosts.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: stores.renamed.example}
spec:
  group: renamed.example
  scope: Namespaced
  names: {kind: Store, plural: stores}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {url: $WEBHOOK/convert, caBundle: $CA_BUNDLE}}
  versions:
  - name: v1
    served: true
    storage: false
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              size: {type: integer}
              engine: {type: string}
              backup: &backup {type: object, properties: {schedule: {type: string}, keep: {type: integer, default: 7}}}
              hosts: &hosts
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string}, zone: {type: string}}}
          status: &status {type: object, properties: {phase: {type: string}}}
  - name: v2
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties: {replicas: {type: integer}, engine: {type: string}, backup: *backup, servers: *hosts}
          status: *status
---
apiVersion: renamed.example/v1
kind: Store
metadata: {name: a}
spec: {size: 3, engine: pg, backup: {schedule: daily}, hosts: [{name: a, zone: east}, {name: b}]}
---
apiVersion: renamed.example/v2
kind: Store
metadata: {name: a, labels: {app: shop}}
spec: {replicas: 3, engine: pg, backup: {keep: 3}, servers: [{name: a, zone: east}, {name: c, zone: west}]}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: a, labels: {app: shop}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  targetCPUUtilizationPercentage: 50
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: a, labels: {app: shop}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: "10"}}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
---
apiVersion: v1
kind: Event
metadata: {name: a, labels: {app: shop}}
involvedObject: {kind: Pod, namespace: default, name: web}
eventTime: "2024-05-06T07:08:09.000000Z"
reportingComponent: example.com/operator
reportingInstance: one
action: Start
reason: Started
message: started
type: Normal
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: a, annotations: {team: shop}}
regarding: {kind: Pod, namespace: default, name: web}
eventTime: "2024-05-06T07:08:09.000000Z"
reportingController: example.com/operator
reportingInstance: one
action: Start
reason: Started
note: started
type: Normal
series: {count: 2, lastObservedTime: "2024-05-06T07:09:09.000000Z"}
