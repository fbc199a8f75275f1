# CRDs that together use every feature of a structural schema, each with an object.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: shapes.features.example}
spec:
  group: features.example
  scope: Namespaced
  names: {kind: Shape, plural: shapes, shortNames: [shp], categories: [all]}
  versions:
  - name: v1beta1
    served: true
    storage: false
    deprecated: true
    subresources: &subresources
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
    schema: &shape
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              replicas: {type: integer, format: int32, default: 1}
              port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}
              note: {type: string, nullable: true, default: none}
              anything: {x-kubernetes-preserve-unknown-fields: true}
              bare: {type: object}
              open: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {closed: {type: object}}}
              steps: {type: array, x-kubernetes-preserve-unknown-fields: true, items: {type: object}}
              matrix: {type: array, items: {type: array, items: {type: integer, default: 0}}}
              template: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              limits: {type: object, default: {}, properties: {cpu: {type: string, default: "1"}, burst: {type: boolean}}}
              weights: {type: object, additionalProperties: {type: integer, default: 1}}
              sets: {type: object, additionalProperties: {type: array, x-kubernetes-list-type: set, items: {type: string}}}
              references:
                type: object
                additionalProperties:
                  type: object
                  x-kubernetes-map-type: atomic
                  properties: {kind: {type: string}, name: {type: string}}
              ports:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [port, protocol]
                items:
                  type: object
                  required: [port]
                  properties: {port: {type: integer}, protocol: {type: string, default: TCP}, name: {type: string}}
          status:
            type: object
            properties:
              replicas: {type: integer}
              selector: {type: string}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items: {type: object, required: [type], properties: {type: {type: string}, status: {type: string}}}
  - {name: v1, served: true, storage: true, subresources: *subresources, schema: *shape}
---
apiVersion: features.example/v1
kind: Shape
metadata: {name: a, finalizers: [example.com/keep], annotations: {team: shop}}
spec:
  replicas: 2
  port: http
  note: kept
  anything: [1, {a: b}]
  bare: {}
  open: {closed: {}, free: {a: 1.5}}
  steps: [{name: build, command: make}]
  matrix: [[1, 2], [3]]
  template: {apiVersion: v1, kind: ConfigMap, metadata: {name: inner, labels: {a: b}, finalizers: [example.com/a]}, data: {a: b}}
  limits: {burst: true}
  weights: {east: 2}
  sets: {zones: [east, west]}
  references: {owner: {kind: Team, name: shop}}
  ports: [{port: 53, name: dns}, {port: 53, protocol: UDP}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: checks.features.example}
spec:
  group: features.example
  scope: Cluster
  names: {kind: Check, plural: checks}
  versions:
  - name: v1
    served: true
    storage: true
    selectableFields: [{jsonPath: .spec.tier}]
    additionalPrinterColumns: [{name: Tier, type: string, jsonPath: .spec.tier}]
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        x-kubernetes-validations: [{rule: "!self.metadata.name.startsWith('kube-')"}]
        properties:
          spec:
            type: object
            required: [tier]
            x-kubernetes-validations:
            - rule: "!has(self.min) || !has(self.max) || self.min <= self.max"
              messageExpression: "'min exceeds the max of ' + self.tier"
              fieldPath: .min
              reason: FieldValueForbidden
            - {rule: "!has(self.namespace) || self.namespace != 'kube-system'", message: reserved}
            properties:
              tier: {type: string, maxLength: 8, enum: [gold, silver]}
              namespace: {type: string, minLength: 1, maxLength: 63, pattern: "^[a-z][-a-z0-9]*$"}
              min: {type: integer, minimum: 0}
              max: {type: integer, format: int64, maximum: 10000, exclusiveMaximum: true}
              ratio: {type: number, minimum: 0, exclusiveMinimum: true, multipleOf: 0.5}
              id: {type: string, maxLength: 63, x-kubernetes-validations: [{rule: self == oldSelf, message: is immutable}]}
              serial:
                type: integer
                x-kubernetes-validations: [{rule: "self >= oldSelf.orValue(0)", optionalOldSelf: true}]
              url: {type: string, maxLength: 99, x-kubernetes-validations: [{rule: isURL(self)}]}
              memory: {type: string, maxLength: 20, x-kubernetes-validations: [{rule: isQuantity(self)}]}
              address: {type: string, anyOf: [{format: ipv4}, {format: ipv6}]}
              user: {type: string, allOf: [{minLength: 2}, {not: {enum: [root]}}]}
              source:
                type: object
                oneOf: [{required: [git]}, {required: [image]}]
                properties: {git: {type: string}, image: {type: string}}
              zones: {type: array, minItems: 1, maxItems: 3, items: {type: string}}
              owners: {type: object, minProperties: 1, maxProperties: 2, additionalProperties: {type: string}}
              formats:
                type: object
                properties:
                  bytes: {type: string, format: byte}
                  cidr: {type: string, format: cidr}
                  date: {type: string, format: date}
                  duration: {type: string, format: duration}
                  email: {type: string, format: email}
                  hostname: {type: string, format: hostname}
                  mac: {type: string, format: mac}
                  time: {type: string, format: date-time}
                  uri: {type: string, format: uri}
                  uuid: {type: string, format: uuid}
---
apiVersion: features.example/v1
kind: Check
metadata: {name: a}
spec:
  tier: gold
  namespace: shop
  min: 1
  max: 30
  ratio: 1.5
  id: first
  serial: 2
  url: https://example.com/a
  memory: 1Gi
  address: 192.0.2.1
  user: admin
  source: {git: main}
  zones: [east, west]
  owners: {shop: ann}
  formats:
    bytes: YWJj
    cidr: 192.0.2.0/24
    date: "2024-05-06"
    duration: 90s
    email: ann@example.com
    hostname: shop.example.com
    mac: "02:00:00:00:00:01"
    time: "2024-05-06T07:08:09Z"
    uri: https://example.com/a
    uuid: 00000000-0000-0000-0000-000000000002
